---
- name: Return to the plaintext cluster
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Roll back
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml
      vars:
        addresses: ["192.0.2.1:9094", "192.0.2.2:9094"]
        typed: "{{ blocks['block:ansible-rollback-run'] }}"
