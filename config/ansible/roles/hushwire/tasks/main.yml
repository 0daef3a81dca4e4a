---
# For switch.yml, and plays with `roles: [hushwire]`. playbook.yml begins with connect.yml instead.
- name: Connect the machines, and begin a switch if hushwire_switch is set
  ansible.builtin.import_tasks: switch/main.yml
