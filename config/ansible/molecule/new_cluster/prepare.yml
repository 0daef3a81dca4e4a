---
- name: Prepare machines with Docker, and without Alertmanager
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    - name: Start a capture
      ansible.builtin.import_tasks: ../shared/tasks/capture.yml
