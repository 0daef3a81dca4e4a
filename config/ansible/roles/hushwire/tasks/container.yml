---
- name: Install the launcher, and make hushwire follow the container
  ansible.builtin.command:
    argv: [hushwire, attach, --json, "{{ _hushwire_target }}"]
  register: _hushwire_attach
  changed_when: _hushwire_attach.rc == 0 and (_hushwire_attach.stdout | from_json).changed
  when: _hushwire_has_container and not ansible_check_mode
