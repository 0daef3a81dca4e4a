---
- name: Return to the plaintext cluster by a quick restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml

    - name: Roll back
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml
      vars:
        addresses: ["192.0.2.1:9094", "192.0.2.2:9094"]
        typed: "{{ blocks['block:ansible-rollback-quick'] }}"
