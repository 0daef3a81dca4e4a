---
- name: Migrate containers that the command docker cannot inspect
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Delete that command on the second machine, as on a host with podman
      ansible.builtin.file:
        path: /usr/bin/docker
        state: absent
      when: inventory_hostname == 'machine2.example.org'

    - name: Run the playbook, with PROJECT/SERVICE on the first machine
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {hosts: {machine1.example.org: {hushwire_container: monitoring/alertmanager}}}
        edit: "{{ own_task }}"
        restarts: [1, 2]

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Nothing has reloaded firewalld
      ansible.builtin.command: firewall-cmd --query-port=9100/tcp
      changed_when: false
