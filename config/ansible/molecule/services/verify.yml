---
- name: Test the rolling restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false
