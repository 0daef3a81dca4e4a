---
- name: Run the cluster without the launcher, as earlier playbooks did
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Return to Debian's drop-in
      ansible.builtin.shell: |
        rm /etc/systemd/hushwire/prometheus-alertmanager* &&
        systemctl daemon-reload &&
        systemctl restart prometheus-alertmanager
      changed_when: true

    - name: Wait for the cluster
      ansible.builtin.command: hushwire wait --cluster --timeout 120
      changed_when: false

- name: Run the playbook
  ansible.builtin.import_playbook: ../../playbook.yml

- name: Test the gossip and the timers
  ansible.builtin.import_playbook: verify.yml
