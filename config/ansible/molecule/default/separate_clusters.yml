---
- name: Make each machine a cluster of its own
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Delete the other machine from the file
      ansible.builtin.replace:
        path: /etc/hushwire/hushwire.toml
        regexp: '^\[\[peer]]\nname = "(?!{{ inventory_hostname }}).*\n(.+\n)*'

    - name: Restart hushwire, and Alertmanager without peers
      ansible.builtin.service:
        name: "{{ item }}"
        state: restarted
      loop: [hushwire, prometheus-alertmanager]

- name: Run the playbook, which restarts one member so that it dials the other
  ansible.builtin.import_playbook: run_playbook.yml
  vars:
    restarted: [machine1.example.org]
