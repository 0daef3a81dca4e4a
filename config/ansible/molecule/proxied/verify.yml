---
- name: Test the rolling restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop HAProxy, which the playbook has left running
      ansible.builtin.systemd:
        name: haproxy
        state: stopped
      register: haproxy
      failed_when: haproxy is not changed

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
