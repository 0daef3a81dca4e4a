---
- name: Set up two overlays in one play
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Open the port after the installation, without a reload, as Ansible's module for firewalld does
      ansible.builtin.command: firewall-cmd {{ item }} --add-port=51820/udp --add-port=51820/tcp
      loop: [--permanent, ""]
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: The playbook starts the members of both
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory:
          children:
            production: {hosts: {machine1.example.org: {hushwire_group: production}}}
            staging: {hosts: {machine2.example.org: {hushwire_group: staging}}}
        restarts: [1, 2]

    - name: The uid 0 has turned strict on
      ansible.builtin.command: hushwire check --json
      register: report
      changed_when: false
      failed_when: not (report.stdout | from_json).strict.in_force
