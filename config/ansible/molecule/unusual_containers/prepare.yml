---
- name: Run a plaintext cluster in Docker under firewalld, with the labels of Compose
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Start firewalld
      ansible.builtin.import_tasks: ../shared/tasks/firewalld.yml
      vars:
        ports: [51820/udp, 51820/tcp]

    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # Docker itself reloads firewalld at its first start.
    - name: Add a runtime rule, which a reload discards as it does podman's
      ansible.builtin.command: firewall-cmd --add-port=9100/tcp
      changed_when: true

    - name: Run the user's task, as it is before hushwire
      ansible.builtin.import_tasks: ../default/tasks/old.yml

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml
