---
- name: Add a machine, and change the key of another
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: Add a host to the inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3

    - name: Delete the private key
      ansible.builtin.file:
        path: /etc/hushwire/private.key
        state: absent

- name: Run the playbook, which restarts no old member
  ansible.builtin.import_playbook: run_playbook.yml
  vars:
    restarted: []

- name: Test the machines
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Each machine reaches the two others
      ansible.builtin.command: hushwire wait --peers 2
      changed_when: false

- name: Test the gossip of all machines
  ansible.builtin.import_playbook: verify.yml
