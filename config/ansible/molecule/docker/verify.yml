---
- name: Test the switch, and the user's play after it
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
          - container.HostConfig.RestartPolicy.Name == 'always'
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

    - name: Read the task from the guide
      ansible.builtin.shell:
        cmd: fail() { exit 1; } && . tests/guides.sh && guide_block block:ansible-container-task
        chdir: "{{ playbook_dir }}/../../../.."
        executable: /bin/bash
      delegate_to: localhost
      register: guide
      changed_when: false

    - name: Copy that task, with this user's storage and published port
      ansible.builtin.copy:
        content: |
          {{ task | replace('- alertmanager:', '- ' ~ volume ~ ':') | replace('path=/alertmanager', 'path=data')
            | replace('9093:9093', '127.0.0.1:9093:9093') }}
            register: deploy
        dest: "{{ lookup('env', 'MOLECULE_EPHEMERAL_DIRECTORY') }}/{{ network }}.yml"
        mode: "0644"
      vars:
        task: "{{ on_host_network if network == 'host' else guide.stdout }}"
        # As the guide says below the task.
        on_host_network: >-
          {{ guide.stdout | replace(' --wait=30,', '') | regex_replace('(?s)networks:.*(?=\n +volumes:)', 'network_mode: host') }}
        volume: "{{ (container.Mounts | selectattr('Type', '==', 'volume') | first).Name }}"
      delegate_to: localhost
      register: printed

    - name: Run that task
      ansible.builtin.include_tasks: "{{ printed.dest }}"

    - name: It has changed nothing
      ansible.builtin.assert:
        that: deploy is not changed

- name: Deploy an edit of that task
  hosts: alertmanager
  gather_facts: false
  serial: 1
  module_defaults:
    community.docker.docker_container:
      env: {SITE: b}
  tasks:
    - name: Run the edited task
      ansible.builtin.include_tasks: "{{ printed.dest }}"

    - name: It has created a new container
      ansible.builtin.assert:
        that: deploy.container.Id != (inspect.stdout | from_json | first).Id

    - name: Wait until it has joined
      ansible.builtin.command: hushwire wait --cluster --timeout 90
      changed_when: false

- name: Test the cluster
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../switch/tasks/verify.yml
