---
- name: Run a plaintext cluster on the host network and on published ports
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # With the file `hasty`, it always loses the race of a script that signals Alertmanager and exits at once.
    - name: Write an entrypoint that exits with 0
      ansible.builtin.copy:
        content: |
          #!/bin/sh
          trap '[ -e /etc/alertmanager/hasty ] || { kill $!; wait; }; exit 0' TERM
          "$@" &
          wait
        dest: /etc/alertmanager/run.sh
        mode: "0755"

    - name: Run the user's task, as it is before hushwire
      community.docker.docker_container:
        name: alertmanager
        image: prom/alertmanager
        restart_policy: always
        env: {SITE: a}
        entrypoint: [/etc/alertmanager/run.sh]
        command:
          - /bin/alertmanager
          - --config.file=/etc/alertmanager/alertmanager.yml
          - --storage.path=data
          - --cluster.advertise-address={{ ansible_host }}:9094
          - --cluster.peer=192.0.2.1:9094
          - --cluster.peer=192.0.2.2:9094
        network_mode: "{{ 'host' if network == 'host' else omit }}"
        networks: "{{ omit if network == 'host' else bridges }}"
        ports: "{{ omit if network == 'host' else ['127.0.0.1:9093:9093', '9094:9094', '9094:9094/udp'] }}"
        volumes:
          - /etc/alertmanager:/etc/alertmanager:ro
      vars:
        bridges: [{name: monitoring, aliases: [pager]}, {name: receivers, ipv4_address: 172.30.0.9}]

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml
