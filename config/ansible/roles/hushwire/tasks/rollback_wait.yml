---
# Follows each restart of rollback.yml.
- name: Keep the cluster together during a rolling restart
  when: not hushwire_quick_restart | bool and _hushwire_cluster_hosts | length > 1 and not ansible_check_mode
  block:
    - name: Wait until the member has joined the others
      ansible.builtin.command: hushwire wait --joined --timeout 60
      changed_when: false

    - name: Pause until Prometheus has resent the alerts
      ansible.builtin.wait_for:
        timeout: "{{ alert_resend_seconds | default(130) }}"

# A start succeeds even if Alertmanager exits at once.
- name: Require that the member runs, after a quick restart or if no other is left
  when: (hushwire_quick_restart | bool or _hushwire_cluster_hosts | length == 1) and not ansible_check_mode
  block:
    - name: Find the member's API
      hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
      register: _hushwire_member

    - name: Wait until the member answers
      ansible.builtin.uri:
        url: "{{ _hushwire_api }}/status"
        use_proxy: false
        headers: "{{ _hushwire_headers }}"
        url_password: "{{ _hushwire_token }}"
      register: _hushwire_status
      until: _hushwire_status is success
      retries: 30
      delay: 1
