---
- name: Leave a machine as an interrupted run does
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: Start hushwire with an older file, and write the new one afterwards
      ansible.builtin.shell: |
        cp --archive /etc/hushwire/hushwire.toml /root/new.toml &&
        sed -i '/^allow = /s/, "icmp"//' /etc/hushwire/hushwire.toml &&
        systemctl restart hushwire &&
        mv /root/new.toml /etc/hushwire/hushwire.toml
      changed_when: true

- name: Run the playbook
  ansible.builtin.import_playbook: ../../playbook.yml

- name: Test the machine
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: The machine runs with the new file
      ansible.builtin.command: cmp /etc/hushwire/hushwire.toml /var/lib/hushwire/etc-hushwire-hushwire.toml.verbatim
      changed_when: false
