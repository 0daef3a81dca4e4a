---
# Step 3 of playbook.yml, for all machines at once.
- name: Go on without an offline machine
  ansible.builtin.meta: end_host
  when: _hushwire_ping is unreachable

- name: Require that strict cuts off no member, and applies to each
  when: not ansible_check_mode
  any_errors_fatal: true
  block:
    - name: Check the machine
      ansible.builtin.import_tasks: check.yml

    - name: Require that no running member is outside the overlay
      ansible.builtin.fail:
        msg: >-
          Alertmanager runs outside the overlay on {{ outside | unique | join(', ') }}, where strict would cut it off.
          Include that machine in the run, or stop its member, and repeat the run.
          A stopped member returns at boot, unless you remove its container (without -v) or disable its service.
      vars:
        outside: >-
          {{ _hushwire_reports | selectattr('member.state', 'in', ['alone', 'outside']) | map(attribute='host') | list
          + _hushwire_peers_outside }}
      when: outside != []

    - name: Require that strict names Alertmanager's user
      ansible.builtin.fail:
        msg: >-
          Alertmanager runs as uid {{ _hushwire_report.member.uid }}, which hushwire_strict does not name.
          If it had another user before, restore your task's `user`, or start the launcher from the script that dropped privileges:
          see "Behind HAProxy and socat" in the Ansible guide.
          Otherwise, add this uid to hushwire_strict. Then repeat the run.
      when: _hushwire_report.strict.misses_member

- name: Write and load the shared file, with strict
  ansible.builtin.import_tasks: load.yml
  when: _hushwire_plan.defers_strict
