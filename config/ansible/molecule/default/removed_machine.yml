---
- name: Retire the third machine, which inventory.yml lacks
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: Stop its Alertmanager and hushwire
      ansible.builtin.service:
        name: "{{ item }}"
        state: stopped
        enabled: false
      loop: [prometheus-alertmanager, hushwire]
      delegate_to: machine3.example.org

- name: Run the playbook, which restarts no member
  ansible.builtin.import_playbook: run_playbook.yml
  vars:
    restarted: []
