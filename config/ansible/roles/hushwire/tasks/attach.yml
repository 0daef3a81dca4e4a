---
# For switch.yml, and plays with `roles: [hushwire]`.
- name: Start the member on the overlay
  ansible.builtin.import_tasks: switch/attach.yml
