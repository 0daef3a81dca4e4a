---
- name: Observe Alertmanager
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_observed
  any_errors_fatal: true

# If this refuses the file, so does the check of configure.yml, before anything is written.
- name: Check whether hushwire last ran with strict
  ansible.builtin.command:
    cmd: hushwire check --config=/dev/stdin --json --no-member
    stdin: "{{ lookup('ansible.builtin.template', 'hushwire.toml.j2') }}"
  environment:
    # Where hushwire looks for private.key.
    CREDENTIALS_DIRECTORY: /etc/hushwire
  register: _hushwire_has_strict
  changed_when: false
  failed_when: false
  check_mode: false
  when: _hushwire_is_there

- name: Share the observation
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_observed | combine(more) }}"
  vars:
    more:
      host: "{{ inventory_hostname }}"
      has_strict: "{{ _hushwire_has_strict.rc | default(2) == 0 and (_hushwire_has_strict.stdout | from_json).strict.in_force }}"
      alert_count: 0
      # prepare.yml sets these two, once the addresses are known.
      is_present: false
      is_missing: false
      arguments: "{{ _hushwire_arguments }}"

- name: Defer strict while it could cut a live cluster
  ansible.builtin.set_fact:
    _hushwire_defers_strict: "{{ _hushwire_outside != [] and _hushwire_members | selectattr('has_strict') | list == [] }}"
