---
# These tasks run on all machines at once, and a failure on one ends the run.
- name: Refuse an Alertmanager that cannot move as it is
  ansible.builtin.fail:
    msg: "{{ _hushwire_member.obstacle }} No Alertmanager was changed."
  when: _hushwire_member.obstacle != '' and (hushwire_container != '' or _hushwire_outside != [])

# The network driver takes the interface from the host, so this comes first.
- name: Wait for the tunnels
  ansible.builtin.shell: >-
    test -e {{ drop_in }} || hushwire wait --peers {{ ansible_play_hosts | length - 1 }} --timeout 60
  vars:
    drop_in: /etc/systemd/system/hushwire.service.d/docker-plugin.conf
  changed_when: false
  when: _hushwire_outside != [] or _hushwire_members | selectattr('needs_driver') | list != []

- name: Stop all members but one
  ansible.builtin.include_tasks:
    file: switch.yml
    apply:
      any_errors_fatal: true
  when: _hushwire_outside != []

- name: Choose the member that the others join
  ansible.builtin.set_fact:
    _hushwire_anchor: "{{ _hushwire_best }}"

- name: Put that member first, unless this is a rolling change
  ansible.builtin.group_by:
    key: hushwire_first
  vars:
    is_rolling: "{{ _hushwire_outside == [] and _hushwire_members | selectattr('is_held') | list == [] }}"
  changed_when: false
  when: inventory_hostname == (ansible_play_hosts[0] if is_rolling else _hushwire_anchor)
