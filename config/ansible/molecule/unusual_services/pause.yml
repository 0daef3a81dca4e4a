---
- name: Join the overlays through firewalld, with a task that restarts each member, while only one runs
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop the first member
      ansible.builtin.service:
        name: prometheus-alertmanager
        state: stopped
      when: inventory_hostname == 'machine1.example.org'

    # A busy machine may take longer than any finite pause, so this one lasts until a timeout ends the run.
    - name: The running member does not restart while the other one waits for its alerts
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        options: -e alert_resend_seconds=9999
        edit:
          - '(?s)- name. Run the container.*?\n\n(.*?tasks_from: wait\n)'
          - '- command: systemctl restart prometheus-alertmanager\n\n\1      timeout: 90\n'
        fails_with: Timed out
        restarts: [1]

    - name: The run has ended in the pause
      ansible.builtin.assert:
        that: "'Prometheus has resent the alerts' in run.stdout_lines | select('match', 'TASK') | list | last"

    - name: The member has joined by then
      ansible.builtin.command: hushwire wait --joined --timeout 60
      changed_when: false
      when: inventory_hostname == 'machine1.example.org'

    - name: End the wait that the timeout has left behind
      ansible.builtin.command: pkill --full '^hushwire wait --next'
      changed_when: true
      when: inventory_hostname == 'machine1.example.org'

    - name: Test that nothing has reloaded firewalld
      ansible.builtin.import_tasks: ../shared/tasks/not_reloaded.yml
