---
- name: Test the new cluster
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
