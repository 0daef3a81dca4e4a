---
- name: Install hushwire
  ansible.builtin.import_tasks: install.yml

- name: Make a private key, which stays on the machine
  ansible.builtin.command:
    cmd: hushwire genkey --out /etc/hushwire/private.key
    creates: /etc/hushwire/private.key
  notify: Restart hushwire

- name: Derive the public key
  ansible.builtin.shell: hushwire pubkey < /etc/hushwire/private.key
  register: _hushwire_pubkey
  changed_when: false
  check_mode: false
  failed_when: not ansible_check_mode and not _hushwire_is_there

- name: Share the public key with the other machines
  ansible.builtin.set_fact:
    # In check mode, any other key stands for that of a new machine.
    hushwire_public_key: "{{ _hushwire_pubkey.stdout | default((inventory_hostname | hash('sha256'))[:32] | b64encode, true) }}"

- name: Require the public keys of all machines
  ansible.builtin.assert:
    that: without_key == []
    fail_msg: >-
      No public key of {{ without_key | join(', ') }}. Run this for all machines at once, without --limit and serial,
      or set hushwire_public_key in the inventory for a machine that cannot be reached.
    quiet: true
  vars:
    without_key: "{{ groups[hushwire_group] | map('extract', hostvars) | selectattr('hushwire_public_key', 'undefined')
      | map(attribute='inventory_hostname') }}"

- name: Observe the Alertmanagers
  ansible.builtin.include_tasks: observe.yml
  when: hushwire_switch | bool or hushwire_strict is truthy

- name: Configure hushwire
  ansible.builtin.import_tasks: configure.yml

- name: Start hushwire, now and at boot
  ansible.builtin.service:
    name: hushwire
    state: started
    enabled: true
  when: _hushwire_is_there

- name: Read the cluster flags for Alertmanager
  ansible.builtin.command: hushwire alertmanager-flags
  register: _hushwire_flags
  changed_when: false
  check_mode: false
  failed_when: _hushwire_is_there and _hushwire_flags.rc != 0

- name: Provide the cluster flags as facts
  ansible.builtin.set_fact:
    hushwire_alertmanager_flags: "{{ flags }}"
    hushwire_alertmanager_cluster:
      listen-address: "{{ flags | regex_search('listen-address=(\\S+)', '\\1') | first }}"
      peers: "{{ flags | regex_findall('peer=(\\S+)') }}"
  vars:
    flags: "{{ _hushwire_flags.stdout | default('--cluster.listen-address=' ~ hushwire_address ~ ':9094', true) }}"

- name: Prepare the Alertmanagers for the overlay
  ansible.builtin.include_tasks:
    file: prepare.yml
    apply:
      any_errors_fatal: true
  when: hushwire_switch | bool
