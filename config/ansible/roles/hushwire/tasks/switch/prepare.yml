---
# These tasks run on all machines at once, and a failure on one ends the run.
- name: Refuse an Alertmanager that cannot move as it is
  ansible.builtin.fail:
    msg: "{{ _hushwire_member.obstacle }} No Alertmanager was changed."
  when: _hushwire_member.obstacle != '' and (hushwire_container != '' or _hushwire_outside != [] or _hushwire_member.needs_interface)

- name: Refuse to switch several overlays at once
  ansible.builtin.fail:
    msg: >-
      This play has several overlays, and a switch would leave only one member running in all of them.
      Run it for one at a time, as with --limit {{ hushwire_group }}. No Alertmanager was changed.
  when: _hushwire_outside != [] and ansible_play_hosts_all | difference(groups[hushwire_group]) != []

- name: Install or update the launcher, and try the container's new command
  hushwire_member: {step: prepare, member: "{{ _hushwire_arguments }}"}
  when: hushwire_container != ''

- name: Wait for the tunnels # noqa: command-instead-of-shell
  ansible.builtin.shell: >-
    hushwire wait --peers {{ ansible_play_hosts | length - 1 }} --timeout 60 {{ _hushwire_or_name_endpoint }}
  changed_when: false
  when:
    - _hushwire_outside != [] or _hushwire_members | selectattr('needs_interface') | list != []
    # Once the interface belongs to a container, it is down whenever that container is.
    - not (_hushwire_addresses.stdout | default('{}', true) | from_json).netns | default(false)

- name: Check whether the cluster has all members before any of them restarts
  ansible.builtin.command: hushwire wait --cluster --timeout 2
  register: _hushwire_cluster_at_first
  changed_when: false
  failed_when: false
  when: _hushwire_outside == [] and _hushwire_member.is_running

- name: Stop all members but one
  ansible.builtin.include_tasks:
    file: stop.yml
    apply:
      any_errors_fatal: true
  when: _hushwire_outside != []

- name: Share whether the member listens on its overlay address
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_member | combine(more) }}"
  vars:
    address: "{{ hushwire_alertmanager_cluster['listen-address'] }}"
    more:
      address: "{{ address }}"
      is_present: "{{ _hushwire_member.listen_flag == address }}"
      is_missing: "{{ _hushwire_member.listen_flag != address and hushwire_alertmanager | default(true) | bool }}"

- name: Choose the member that the others join, and how to wait between restarts
  ansible.builtin.set_fact:
    _hushwire_anchor: "{{ _hushwire_best }}"
    _hushwire_has_cluster: "{{ _hushwire_present != [] }}"
    # Whether `wait --cluster` must pass once the missing members run. It needs all machines, and cannot see through TLS.
    _hushwire_expects_all: >-
      {{ _hushwire_cluster_at_first.rc | default(1) == 0 or (_hushwire_missing != [] and offline == [] and with_tls == []) }}
  vars:
    offline: "{{ hushwire_alertmanager_cluster.peers | difference(_hushwire_members | map(attribute='address') | list) }}"
    with_tls: "{{ _hushwire_present | selectattr('has_tls') | list }}"

# The wait after a restart needs all members, so the missing ones start before any other restarts.
- name: Put the missing members first, beginning with the chosen one
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: hushwire_first
  # Ansible warns of a group that does not exist.
  loop: "{{ ([_hushwire_anchor] | intersect(_hushwire_missing) + _hushwire_missing) | unique or ansible_play_hosts[:1] }}"
  changed_when: false
