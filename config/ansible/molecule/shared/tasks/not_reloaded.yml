---
- name: The other service's port is still open
  ansible.builtin.command: firewall-cmd --query-port=8000/tcp
  changed_when: false
