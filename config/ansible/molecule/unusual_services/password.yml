---
- name: Send a password to a closed port
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Begin a rollback
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ blocks['block:ansible-rollback-quick'] | trim }} {{ with_password }}:9099 -vvv"
        fails_at: Read the silences

    - name: The output has the error, but no form of the password
      ansible.builtin.assert:
        that:
          - "'Connection refused' in output and 'http://localhost:9099/api/v2/silences' in output"
          - "'s3cr' not in output and 'admin:s3cr@t+word' | b64encode not in output"
      vars:
        output: "{{ rollback.stdout ~ rollback.stderr }}"
      when: inventory_hostname == 'machine1.example.org'
