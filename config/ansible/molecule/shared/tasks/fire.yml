---
- name: Fire alerts from now on
  ansible.builtin.shell:
    cmd: cat >/run/fire.sh && systemd-run sh /run/fire.sh
    stdin: "{{ lookup('file', '../shared/files/fire.sh') }}"
  changed_when: true
  when: inventory_hostname == 'machine1.example.org'
