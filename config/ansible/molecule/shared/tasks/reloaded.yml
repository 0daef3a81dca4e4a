---
- name: The role has reloaded firewalld once, and then podman's networks
  ansible.builtin.command: grep reload /run/podman.log
  register: podman
  changed_when: false
  failed_when: podman.stdout != 'network reload --all hushwire'
