---
- name: Roll back without the second machine
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    limited: "{{ blocks['block:ansible-rollback-run'] | trim }} --limit machine1.example.org {{ with_password }}:9093"
    refusal: Refuse to roll back a part of the cluster
  tasks:
    - name: Write an inventory with which Ansible cannot reach that machine
      ansible.builtin.copy:
        dest: "{{ scratch }}/unreachable.ini"
        content: machine2.example.org ansible_port=23
        mode: "0644"
      delegate_to: localhost

    - name: Write an inventory with two overlays
      ansible.builtin.copy:
        dest: "{{ scratch }}/overlays.ini"
        content: |
          [production]
          machine1.example.org hushwire_group=production
          [staging]
          machine2.example.org hushwire_group=staging
        mode: "0644"
      delegate_to: localhost

    - name: A quick restart refuses them
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ blocks['block:ansible-rollback-run'] | trim }} -i overlays.ini -e hushwire_quick_restart=true"
        fails_at: Refuse a quick restart of several overlays at once

    - name: The run refuses while only its tunnel answers
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ limited }} -i unreachable.ini"
        fails_at: "{{ refusal }}"

    - name: Stop its member and its tunnel
      ansible.builtin.command: systemctl stop prometheus-alertmanager hushwire # noqa: command-instead-of-module
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: Wait until the tunnel is down
      ansible.builtin.command: hushwire status --json
      register: status
      changed_when: false
      until: not (status.stdout | from_json).peers[0].up
      retries: 60
      delay: 2
      when: inventory_hostname == 'machine1.example.org'

    - name: The run refuses while only Ansible reaches it
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ limited }}"
        fails_at: "{{ refusal }}"

    - name: No run has turned strict off
      ansible.builtin.command: grep ^strict /etc/hushwire/hushwire.toml
      changed_when: false

    - name: The run passes once nothing answers, and reaches the restored member with its password
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ limited }} -i unreachable.ini"

    - name: That member runs without hushwire, and requires the password
      ansible.builtin.shell: "! pidof hushwire && curl --silent {{ api }}/status | grep Unauthorized" # noqa: risky-shell-pipe
      changed_when: false
      when: inventory_hostname == 'machine1.example.org'
