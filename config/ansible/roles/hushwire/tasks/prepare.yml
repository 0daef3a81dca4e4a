---
# These tasks run on all machines at once, and a failure on one ends the run.
- name: Refuse an Alertmanager that cannot move as it is
  ansible.builtin.fail:
    msg: "{{ _hushwire_member.obstacle }} No Alertmanager was changed."
  when: _hushwire_member.obstacle != '' and (hushwire_container != '' or _hushwire_outside != [] or _hushwire_member.needs_interface)

- name: Install the launcher, and try the container's new command
  hushwire_member: {step: prepare, member: "{{ _hushwire_arguments }}"}
  when: hushwire_container != ''

# Once the interface belongs to a container, it is down whenever that container is.
- name: Wait for the tunnels
  ansible.builtin.shell: >-
    test -e {{ drop_ins }}/container.conf || test -e {{ drop_ins }}/docker-plugin.conf ||
    hushwire wait --peers {{ ansible_play_hosts | length - 1 }} --timeout 60
  vars:
    drop_ins: /etc/systemd/system/hushwire.service.d
  changed_when: false
  when: _hushwire_outside != [] or _hushwire_members | selectattr('needs_interface') | list != []

- name: Check whether the cluster has all members before any of them restarts
  ansible.builtin.command: hushwire wait --cluster --timeout 2
  register: _hushwire_cluster_at_first
  changed_when: false
  failed_when: false
  when: _hushwire_outside == [] and _hushwire_member.is_running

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
