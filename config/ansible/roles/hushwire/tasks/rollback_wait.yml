---
# Follows each restart of rollback.yml. A start succeeds even if Alertmanager exits at once.
- name: Wait for the member
  vars:
    is_rolling: "{{ not hushwire_quick_restart | bool and _hushwire_cluster_hosts | length > 1 }}"
  when: not ansible_check_mode
  block:
    - name: Wait until the member has joined the others, and Prometheus has resent the alerts
      ansible.builtin.command: "{{ _hushwire_wait_next }} {{ _hushwire_pause }}"
      changed_when: false
      when: is_rolling | bool

    - name: Wait until the member answers
      ansible.builtin.command: "{{ _hushwire_wait_ready }} 0"
      changed_when: false
      when: not is_rolling | bool
