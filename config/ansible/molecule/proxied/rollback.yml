---
- name: Return to HAProxy and socat
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    addresses: ["127.0.0.1:4000", "127.0.0.1:4000"]
    typed: "{{ blocks['block:ansible-rollback-proxies'] }}"
  tasks:
    - name: Bring HAProxy back
      ansible.builtin.systemd:
        name: haproxy
        state: started

    - name: Let the second machine's next detach fail
      ansible.builtin.copy:
        dest: /usr/local/bin/hushwire
        content: |
          #!/bin/sh
          [ "$1" = detach ] || exec /usr/bin/hushwire "$@"
          rm "$0"
          exit 1
        mode: "0755"
      when: inventory_hostname == 'machine2.example.org'

    - name: Fire new alerts again
      ansible.builtin.file:
        path: /run/enough
        state: absent

    - name: Roll back, until only the first container is detached
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        fails_at: Detach the container

    - name: Give the machines a default route
      ansible.builtin.command: ip route add default via 192.0.2.254
      changed_when: true

    # The repeated runs restart every member, which would hide one that still knows the overlay.
    - name: Give the detached member time to redial
      ansible.builtin.wait_for:
        timeout: 25

    - name: Repeat the run after that failure
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml

    - name: Repeat the run after its success
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml

    - name: No member has dialled the overlay by the default route
      ansible.builtin.command: grep -F '> 10.99.0.' {{ scratch }}/capture
      delegate_to: localhost
      register: dialled
      changed_when: false
      failed_when: dialled.rc != 1

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
