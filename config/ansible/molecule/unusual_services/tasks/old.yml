---
- name: Write the old flags, and require a password
  ansible.builtin.copy:
    dest: "{{ item.key }}"
    content: "{{ item.value }}"
    mode: "0644"
  loop: "{{ files | dict2items }}"
  vars:
    files:
      /etc/default/prometheus-alertmanager: ARGS="--cluster.advertise-address=192.0.2.{{ number }}:9094 --web.config.file=/etc/web.yml"
      /etc/web.yml: "basic_auth_users: {admin: $2b$04$oNgQQCryOfTnrFSMEfY0ZuCiPawGLzVNthHByahbEgp5UhU.dPy7C}"
