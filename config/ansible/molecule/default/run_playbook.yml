---
# Runs the playbook, and requires that it restarts the members in `restarted`, and no other.
- name: Note the processes
  hosts: machine1.example.org:machine2.example.org
  gather_facts: false
  tasks:
    - name: Read Alertmanager's process id
      ansible.builtin.command: &pid systemctl show --value --property MainPID prometheus-alertmanager # noqa: command-instead-of-module
      register: pid_before
      changed_when: false
      failed_when: pid_before.stdout | int == 0

- name: Run the playbook
  ansible.builtin.import_playbook: ../../playbook.yml

- name: Compare the processes
  hosts: machine1.example.org:machine2.example.org
  gather_facts: false
  tasks:
    - name: Only the members that need it have restarted
      ansible.builtin.command: *pid # noqa: command-instead-of-module
      register: pid_after
      changed_when: false
      failed_when: (pid_after.stdout != pid_before.stdout) != (inventory_hostname in restarted)

    - name: The cluster has all members
      ansible.builtin.command: hushwire wait --cluster --timeout 120
      changed_when: false

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false
