---
- name: Require an endpoint for a machine that ssh reaches through a forwarded port
  ansible.builtin.fail:
    msg: >-
      The other machines cannot reach this one at {{ host }}. Set its hushwire_endpoint in the inventory
      to a HOST:PORT at which they do, such as 192.0.2.1:51820.
  vars:
    host: "{{ hostvars[inventory_hostname].ansible_host | default(inventory_hostname) }}"
  when: hushwire_endpoint is undefined and host is match('(127(\.[0-9]+){3}|::1)$')
  any_errors_fatal: true

- name: Make a private key, which stays on the machine
  ansible.builtin.command:
    cmd: hushwire genkey --out /etc/hushwire/private.key
    creates: /etc/hushwire/private.key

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
