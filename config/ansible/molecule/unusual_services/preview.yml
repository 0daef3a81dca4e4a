---
- name: Preview a run after a failed first one
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Fail after the installation, with a key but no shared file
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {vars: {hushwire_network: 10.99.0.0/240}}
        fails_with: 10.99.0.0/240

    - name: Preview the corrected run
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        options: --check
