---
- name: Test the rolling restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Alerts have fired meanwhile, and hushwire has loaded strict
      ansible.builtin.command: hushwire check --json
      register: report
      changed_when: false
      failed_when: hostvars['machine1.example.org'].fired.stdout == '' or not (report.stdout | from_json).strict.in_force
