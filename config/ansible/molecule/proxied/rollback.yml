---
- name: Return to HAProxy and socat
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Bring HAProxy back
      ansible.builtin.systemd:
        name: haproxy
        state: started

    - name: Roll back
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml
      vars:
        addresses: ["127.0.0.1:4000", "127.0.0.1:4000"]
        typed: "{{ blocks['block:ansible-rollback-proxies'] }}"

    - name: Give the machines a default route, and the members time to redial
      ansible.builtin.shell: ip route add default via 192.0.2.254 && sleep 25
      changed_when: true

    - name: No member has dialled the overlay by that route
      ansible.builtin.command: grep -F '> 10.99.0.' {{ scratch }}/capture
      delegate_to: localhost
      register: dialled
      changed_when: false
      failed_when: dialled.rc != 1

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
