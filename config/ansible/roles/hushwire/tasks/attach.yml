---
# For switch.yml, and playbooks from before 0.9.
- name: Start the member on the overlay
  ansible.builtin.import_tasks: switch/attach.yml
