---
- name: Run a plaintext cluster on the host network and on published ports
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../switch/files/alertmanager.yml
        dest: /etc/alertmanager/
        mode: "0644"

    # The image has Debian's binary, and the official image's user, directory and anonymous volume.
    - name: Create the image and two networks
      ansible.builtin.shell:
        cmd: |
          set -eo pipefail
          systemctl start docker
          mkdir /root/image && cd /root/image
          cp --parents -Lr $(ldd /usr/bin/prometheus-alertmanager | grep -o '/lib[^ ]*') /usr/share/prometheus .
          install -D /usr/bin/prometheus-alertmanager bin/alertmanager
          install -d -o nobody alertmanager
          tar --create . | docker import --change 'ENTRYPOINT ["/bin/alertmanager"]' --change 'USER 65534' \
            --change 'VOLUME /alertmanager' --change 'WORKDIR /alertmanager' - prom/alertmanager
          docker network create monitoring
          docker network create --subnet 172.30.0.0/24 receivers
        executable: /bin/bash
      changed_when: true

    - name: Run the user's task, as it is before hushwire
      community.docker.docker_container:
        name: alertmanager
        image: prom/alertmanager
        restart_policy: always
        env: {SITE: a}
        command:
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
      ansible.builtin.import_tasks: ../switch/tasks/live.yml
