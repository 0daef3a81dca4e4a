---
- name: Fail in four ways, none of which splits the cluster
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the playbook for members that cannot roll
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        fails_with: hushwire attach prometheus-alertmanager --migrate listen

    - name: Follow that advice
      ansible.builtin.command: hushwire attach prometheus-alertmanager --migrate listen
      changed_when: true
      throttle: 1

    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml

    - name: Block hushwire's port
      ansible.builtin.command: |
        nft 'add table inet fault; add chain inet fault in { type filter hook input priority 0; }
          add rule inet fault in th dport 51820 drop'
      changed_when: true

    - name: Run the playbook with that port blocked
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        fails_with: does not answer on the overlay

    - name: Open the port
      ansible.builtin.command: nft delete table inet fault
      changed_when: true

    - name: Kill the playbook in its first pause
      ansible.builtin.shell:
        cmd: |
          coproc { exec ansible-playbook -i {{ ansible_inventory_sources | join(' -i ') }} -e alert_resend_seconds=120 playbook.yml 2>&1; }
          playbook=$COPROC_PID
          sed '/Prometheus has resent the alerts/q' <&"${COPROC[0]}"
          kill -KILL "$playbook"
        chdir: "{{ playbook_dir }}/../.."
        executable: /bin/bash
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: "'Prometheus has resent the alerts' not in playbook.stdout"
      when: inventory_hostname == 'machine1.example.org'

    - name: Read the public key
      ansible.builtin.shell: hushwire pubkey </etc/hushwire/private.key
      register: key
      changed_when: false

    - name: Repeat the run without the second machine, whose member keeps strict off
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory:
          vars: {alert_resend_seconds: 120}
          hosts: {machine2.example.org: {hushwire_public_key: "{{ hostvars['machine2.example.org'].key.stdout }}"}}
        options: --limit machine1.example.org
        fails_with: outside the overlay on machine2.example.org

    - name: The message says how to keep that member down
      ansible.builtin.assert:
        that: "'disable its service' in run.stdout"

    - name: That run has finished the pause, and no file has strict
      ansible.builtin.shell: test $(ps -o etimes= {{ pid_after.stdout }}) -ge 120 && ! grep ^strict /etc/hushwire/hushwire.toml
      changed_when: false
