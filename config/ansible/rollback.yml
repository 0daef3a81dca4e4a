# Returns the members to the cluster that they had before. It needs your old-tasks.yml:
# see "Roll back" in config/docs/ansible.md.
- name: Step 1, on all machines, allow gossip outside the tunnel
  hosts: alertmanager
  become: true
  any_errors_fatal: true
  tasks:
    # Writes `strict = false` into the shared file, and reloads hushwire. Before a quick restart, it exports the silences.
    - name: Turn strict off
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: rollback_begin

- name: Step 2, on one machine at a time, run Alertmanager as before
  # Step 1 fills this group, with stopped members first. A failure ends the run before the next machine.
  hosts: hushwire_members
  # A quick restart splits the cluster until its end, so once the first member answers, all others restart at once.
  # A play's keywords see no variables of the inventory, except through hostvars.
  serial: "{{ [1, '100%'] if hostvars[groups.alertmanager[0]].hushwire_quick_restart | default(false) | bool else 1 }}"
  become: true
  gather_facts: false
  # Put the handlers of your old tasks here.
  handlers: []
  tasks:
    - name: Run your old tasks
      ansible.builtin.import_tasks: old-tasks.yml

    # Restarts a service with its own cluster flags. The member must pass `hushwire wait --next`, and Prometheus gets
    # 130 s (alert_resend_seconds) to resend its alerts. With hushwire_quick_restart, only its API must answer.
    - name: Restore the member, and wait until the next one may restart
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: rollback_member

- name: Step 3, on all machines, stop hushwire
  hosts: alertmanager
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # After a quick restart, each member must first list the others. The package and the keys stay.
    - name: Detach the container, and stop hushwire
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: rollback_end
