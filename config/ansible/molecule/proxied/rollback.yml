---
- name: Return to HAProxy and socat
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    addresses: ["127.0.0.1:4000", "127.0.0.1:4000"]
    typed: "{{ blocks['block:ansible-rollback-run'] }}"
  tasks:
    - name: Bring HAProxy back
      ansible.builtin.systemd:
        name: haproxy
        state: started

    # The script signals only Alertmanager, so Docker kills its socat at each stop.
    - name: The old script has left its socket behind
      ansible.builtin.command: test -S /run/gossip/from-peer-udp
      changed_when: false

    - name: Skip the guide's first step, so that the script hangs
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        fails_at: Wait until the member has joined the others

    - name: Only the first machine has lost its Alertmanager
      ansible.builtin.command: pidof alertmanager
      register: running
      changed_when: false
      failed_when: (running.rc != 0) != (inventory_hostname == 'machine1.example.org')

    - name: Give the script unlink-early, as the guide's diff does, and leave the socket
      ansible.builtin.replace:
        path: /etc/alertmanager/start.sh
        regexp: "{{ change[0][1:] | regex_escape }}"
        replace: "{{ change[1][1:] }}"
      vars:
        change: "{{ blocks['block:haproxy-unlink-early'].splitlines() }}"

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

    # The repeated runs restart every member, after which none would know the overlay.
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
