---
- name: Return to TLS by a quick restart
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml

    - name: Start a capture
      ansible.builtin.import_tasks: ../shared/tasks/capture.yml

    - name: Let the second member save its state again
      ansible.builtin.shell: rm /run/systemd/system/prometheus-alertmanager.service.d/kill.conf && systemctl daemon-reload
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: Hold the third member, as an unfinished switch does
      ansible.builtin.shell: printf enabled >/var/lib/hushwire-held && systemctl disable --now prometheus-alertmanager
      changed_when: true
      when: inventory_hostname == 'machine3.example.org'

    - name: Roll back to flags with which Alertmanager exits at once
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ blocks['block:ansible-rollback-quick'] | trim }} -e tls_file=missing.yml"
        fails_at: Wait until the member answers

    - name: The running members are still one cluster on the overlay
      ansible.builtin.uri:
        url: "{{ api }}/status"
      register: status
      failed_when: status.json.cluster.peers | map(attribute='address') | sort != ['10.99.0.1:9094', '10.99.0.2:9094']
      when: inventory_hostname != 'machine3.example.org'

    - name: Roll back
      ansible.builtin.import_tasks: ../shared/tasks/rollback.yml
      vars:
        addresses: ["192.0.2.1:6783", "192.0.2.2:6783", "192.0.2.3:6783"]
        typed: "{{ blocks['block:ansible-rollback-quick'] }}"

    - name: The second and the third member have restarted together
      ansible.builtin.assert:
        that: rollback.stdout_lines | select('search', 'PLAY .Step 2') | list | length == 2
      when: inventory_hostname == 'machine1.example.org'

    - name: The proxy has its port again, and both services start at boot
      ansible.builtin.shell: >-
        test -n "$(ss -Hltn src 0.0.0.0:9094)" && systemctl is-enabled prometheus-alertmanager && systemctl is-enabled proxy
      changed_when: false

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml

    - name: Repeat the run after its success
      ansible.builtin.import_tasks: ../shared/tasks/run_rollback.yml
      vars:
        typed: "{{ blocks['block:ansible-rollback-quick'] }}"
