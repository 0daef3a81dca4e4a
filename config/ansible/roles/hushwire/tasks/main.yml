---
# For switch.yml, and playbooks from before 0.9. playbook.yml begins with connect.yml instead.
- name: Connect the machines, and begin a switch if hushwire_switch is set
  ansible.builtin.import_tasks: switch/main.yml
