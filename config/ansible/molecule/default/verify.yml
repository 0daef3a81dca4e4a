---
- name: Add a silence on one machine
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: Add a silence
      ansible.builtin.command: >-
        amtool --alertmanager.url=http://localhost:9093 silence add --author=molecule --comment=test alertname=test
      register: silence
      changed_when: true

- name: The silence arrives on all machines
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Wait for the silence
      ansible.builtin.command: amtool --alertmanager.url=http://localhost:9093 silence query --quiet
      register: silences
      until: hostvars['machine1.example.org'].silence.stdout in silences.stdout_lines
      retries: 30
      delay: 1
      changed_when: false

    - name: Alertmanager has the launcher's timers
      ansible.builtin.shell: >-
        grep --quiet --regexp --cluster.probe-interval=
        "/proc/$(systemctl show --value --property MainPID prometheus-alertmanager)/cmdline"
      changed_when: false

    - name: The file has strict
      ansible.builtin.command: grep --quiet '^strict = "prometheus"$' /etc/hushwire/hushwire.toml
      changed_when: false

    - name: Wait for the connection of the TCP fallback
      ansible.builtin.command: ss -Htn state established 'sport = 51820 or dport = 51820'
      register: connections
      until: connections.stdout != ''
      retries: 30
      delay: 1
      changed_when: false
