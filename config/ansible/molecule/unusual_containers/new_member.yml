---
- name: Add a machine
  hosts: machine1.example.org
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Add a host to this inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3

- name: Start its member on the host's network under firewalld, at first with a wrong script
  hosts: machine3.example.org
  gather_facts: false
  any_errors_fatal: true
  vars:
    edit: "{{ own_task }}"
    inventory: {hosts: {machine3.example.org: {hushwire_address: 10.99.0.3, network: host, script: [/etc/alertmanager/start.sh]}}}
  tasks:
    - name: Start firewalld
      ansible.builtin.import_tasks: ../shared/tasks/firewalld.yml
      vars:
        ports: [51820/udp, 51820/tcp]

    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # Docker itself reloads firewalld at its first start.
    - name: Open the other service's port again
      ansible.builtin.command: firewall-cmd --add-port=8000/tcp
      changed_when: true

    - name: Write a start script with a wrong path
      ansible.builtin.copy:
        dest: /etc/alertmanager/start.sh
        content: |
          #!/bin/sh
          exec /opt/hushwire/hushwire exec --wait=30 -- /wrong/alertmanager "$@"
        mode: "0755"

    - name: The playbook says to stop the container
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        fails_with: Stop the container before you repeat it

    - name: Correct the script, and follow that advice
      ansible.builtin.shell: sed -i s/wrong/bin/ /etc/alertmanager/start.sh && docker stop alertmanager # noqa: command-instead-of-module
      changed_when: true

    - name: Repeat the run
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        restarts: [3]

    - name: The others reach the new member
      ansible.builtin.command: hushwire wait --cluster --timeout 120
      delegate_to: machine1.example.org
      changed_when: false

    - name: Test that nothing has reloaded firewalld
      ansible.builtin.import_tasks: ../shared/tasks/not_reloaded.yml
