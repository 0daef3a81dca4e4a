---
# If one machine refuses the file, none gets it. In a switch, the old transport may have the gossip port until stop.yml
# stops it.
- name: Check the new configuration on all machines
  ansible.builtin.command:
    cmd: hushwire check --config /dev/stdin {{ '--json --no-member' if hushwire_switch | bool else '' }}
    stdin: "{{ lookup('ansible.builtin.template', 'hushwire.toml.j2') }}"
  environment:
    # Where hushwire looks for private.key.
    CREDENTIALS_DIRECTORY: /etc/hushwire
  register: _hushwire_check
  changed_when: false
  failed_when: false
  check_mode: false
  any_errors_fatal: true
  when: _hushwire_is_there

- name: Stop at a refusal
  ansible.builtin.fail:
    msg: "{{ _hushwire_refusal }}"
  any_errors_fatal: true
  when: _hushwire_check.rc | default(0) != 0

- name: Write the configuration
  ansible.builtin.template:
    src: hushwire.toml.j2
    dest: /etc/hushwire/hushwire.toml
    mode: "0644"
  notify: Restart hushwire

# An earlier run may have been interrupted before the restart.
- name: Check whether hushwire runs with this key and this file
  ansible.builtin.command: hushwire check --json --no-member
  register: _hushwire_running
  changed_when: _hushwire_running.rc != 0 or (_hushwire_running.stdout | from_json).daemon != 'current'
  failed_when: false
  check_mode: false
  notify: Restart hushwire

- name: Apply changes now, before Alertmanager is started
  ansible.builtin.meta: flush_handlers
