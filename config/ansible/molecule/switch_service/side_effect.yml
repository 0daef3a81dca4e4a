---
- name: Interrupt a run
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Kill the playbook once it has stopped the other members
      ansible.builtin.shell:
        cmd: |
          coproc { exec ansible-playbook --inventory {{ playbook_dir }}/inventory switch.yml 2>&1; }
          playbook=$COPROC_PID
          sed '/Wait until they have left/q' <&"${COPROC[0]}"
          kill -KILL "$playbook"
        chdir: "{{ playbook_dir }}/../.."
        executable: /bin/bash
      register: playbook
      changed_when: true
      failed_when: "'Wait until they have left' not in playbook.stdout"

- name: Test what the run has left
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: The first member that was running still does, and a reboot starts no other
      ansible.builtin.command: systemctl show --value -p ActiveState -p UnitFileState prometheus-alertmanager # noqa: command-instead-of-module
      register: unit
      changed_when: false
      failed_when: unit.stdout_lines != (['active', 'enabled'] if 'machine2' in inventory_hostname else ['inactive', 'disabled'])

    - name: The file has no strict yet
      ansible.builtin.command: grep '^strict' /etc/hushwire/hushwire.toml
      register: strict
      changed_when: false
      failed_when: strict.rc != 1

    - name: Keep the remaining member from saving its state
      ansible.builtin.shell: |
        set -e
        mkdir /run/systemd/system/prometheus-alertmanager.service.d
        printf '[Service]\nKillSignal=SIGKILL\n' >/run/systemd/system/prometheus-alertmanager.service.d/kill.conf
        systemctl daemon-reload
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'
