---
- name: Observe Alertmanager
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_observed
  any_errors_fatal: true

- name: Check whether the present file has strict, or it has turned itself on
  ansible.builtin.command: >-
    grep --quiet -e '^ *strict *= *[^ f]' -e '"latch":'
    /etc/hushwire/hushwire.toml /var/lib/hushwire/etc-hushwire-hushwire.toml.member
  register: _hushwire_has_strict
  changed_when: false
  failed_when: false
  check_mode: false

- name: Share the observation
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_observed | combine(more) }}"
  vars:
    more:
      host: "{{ inventory_hostname }}"
      has_strict: "{{ _hushwire_has_strict.rc == 0 }}"
      alert_count: 0
      # prepare.yml sets these two, once the addresses are known.
      is_present: false
      is_missing: false
      arguments: "{{ _hushwire_arguments }}"

- name: Defer strict while it could cut a live cluster
  ansible.builtin.set_fact:
    _hushwire_defers_strict: "{{ _hushwire_outside != [] and _hushwire_members | selectattr('has_strict') | list == [] }}"
