---
- name: Read the cluster flags for Alertmanager
  ansible.builtin.command: hushwire alertmanager-flags
  register: _hushwire_flags
  changed_when: false
  check_mode: false
  # A preview writes no file, so the present one may be missing, or lack this machine's key.
  failed_when: not ansible_check_mode and _hushwire_flags.rc != 0

- name: Read the gossip addresses
  ansible.builtin.command: hushwire check --json --no-member
  register: _hushwire_addresses
  changed_when: false
  check_mode: false
  failed_when: not ansible_check_mode and _hushwire_addresses.rc != 0

- name: Provide the cluster flags as facts
  ansible.builtin.set_fact:
    hushwire_alertmanager_flags: "{{ _hushwire_flags.stdout | default('--cluster.listen-address=' ~ assumed, true) }}"
    hushwire_alertmanager_cluster:
      listen-address: "{{ gossip.address | default(assumed, true) }}"
      peers: "{{ gossip.peers | default([]) }}"
  vars:
    assumed: "{{ hushwire_address }}:9094"
    gossip: "{{ (_hushwire_addresses.stdout | default('{}', true) | from_json).gossip | default({}) }}"
