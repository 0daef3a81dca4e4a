---
# The command fails if this machine rejects the file, or if the state of its Alertmanager is unclear.
- name: Check the shared file, and observe Alertmanager
  ansible.builtin.command:
    argv: [hushwire, check, --config=/dev/stdin, --json, "--member={{ _hushwire_target }}"]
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

- name: Share the report
  ansible.builtin.set_fact:
    _hushwire_report: "{{ (_hushwire_check.stdout | from_json if _hushwire_is_there else assumed) | combine(machine) }}"
  vars:
    machine:
      host: "{{ inventory_hostname }}"
      has_alertmanager: "{{ _hushwire_has_alertmanager }}"
    # Only for --check.
    assumed:
      daemon: stopped
      strict: {in_force: false}
      member: {state: none, pid: null, exception: null, awaits_peers: false, peers_outside: []}
