---
- name: Read the cluster flags for Alertmanager
  ansible.builtin.command: hushwire alertmanager-flags
  register: _hushwire_flags
  changed_when: false
  check_mode: false
  # A preview writes no file, so the present one may be missing, or lack this machine's key.
  failed_when: not ansible_check_mode and _hushwire_flags.rc != 0

- name: Provide the cluster flags as facts
  ansible.builtin.set_fact:
    hushwire_alertmanager_flags: "{{ flags }}"
    hushwire_alertmanager_cluster:
      listen-address: "{{ flags | regex_search('listen-address=(\\S+)', '\\1') | first }}"
      peers: "{{ flags | regex_findall('peer=(\\S+)') }}"
  vars:
    flags: "{{ _hushwire_flags.stdout | default('--cluster.listen-address=' ~ hushwire_address ~ ':9094', true) }}"
