---
- name: Test the switch
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../switch/tasks/verify.yml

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
          - container.HostConfig.PortBindings == ports
          - networks | sort == ['gossip', 'monitoring', 'receivers']
          - "'pager' in networks.monitoring.Aliases and networks.receivers.IPAddress == '172.30.0.9'"
      vars:
        container: "{{ inspect.stdout | from_json | first }}"
        networks: "{{ container.NetworkSettings.Networks }}"
        ports: {9093/tcp: [{HostIp: 127.0.0.1, HostPort: "9093"}]}
