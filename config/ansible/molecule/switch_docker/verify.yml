---
- name: Test the switch
  hosts: alertmanager
  gather_facts: false
  vars:
    container: "{{ inspect.stdout | from_json | first }}"
  tasks:
    - name: Inspect all containers
      ansible.builtin.shell: docker inspect $(docker ps --all --quiet)
      register: inspect
      changed_when: false

    - name: The container has all that it had, except the published gossip port
      ansible.builtin.assert:
        that:
          - inspect.stdout | from_json | map(attribute='Name') == ['/alertmanager']
          - container.Config.Image == 'prom/alertmanager' and 'SITE=a' in container.Config.Env
          - container.HostConfig.RestartPolicy.Name == 'always' and container.Config.StopSignal == 'SIGTERM'
          - container.HostConfig.PortBindings == ({} if network == 'host' else ports)
          - networks | sort == (['host'] if network == 'host' else ['monitoring', 'receivers'])
          - network == 'host' or ('pager' in networks.monitoring.Aliases and networks.receivers.IPAddress == '172.30.0.9')
      vars:
        networks: "{{ container.NetworkSettings.Networks }}"
        ports: {9093/tcp: [{HostIp: 127.0.0.1, HostPort: "9093"}]}

    - name: Only for a bridge does hushwire have more privileges
      ansible.builtin.command: ls /etc/systemd/system/hushwire.service.d
      register: drop_ins
      changed_when: false
      failed_when: drop_ins.stdout != ('' if network == 'host' else 'container.conf')

    - name: The launcher's copy is current, also beside a container that kept running
      ansible.builtin.command: cmp /usr/bin/hushwire /opt/hushwire/hushwire
      changed_when: false

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

- name: Share the keys, with which the role observes a machine
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Read the keys
      ansible.builtin.import_role: {name: hushwire, tasks_from: keys}

- name: Mistake the container's machine for one with a service
  hosts: machine2.example.org
  gather_facts: false
  vars:
    hushwire_container: ""
  tasks:
    - name: Freeze hushwire, without the watchdog that would replace it
      ansible.builtin.shell: |
        set -e
        mkdir -p /run/systemd/system/hushwire.service.d
        printf '[Service]\nWatchdogSec=0\n' >/run/systemd/system/hushwire.service.d/watchdog.conf
        systemctl daemon-reload
        systemctl restart hushwire
        hushwire wait --timeout 60
        systemctl kill --signal=STOP hushwire
      changed_when: true

    - name: Observe the machine
      ansible.builtin.import_role: {name: hushwire, tasks_from: switch/observe}

    - name: Let hushwire continue
      ansible.builtin.command: systemctl kill --signal=CONT hushwire # noqa: command-instead-of-module
      changed_when: true

    - name: Its silence did not count as a stopped container
      ansible.builtin.assert:
        that: "'hushwire does not answer' in _hushwire_member.obstacle"

    - name: Observe the machine again
      ansible.builtin.import_role: {name: hushwire, tasks_from: switch/observe}

    - name: The running container keeps its interface
      ansible.builtin.assert:
        that: "'still runs' in _hushwire_member.obstacle"
