---
- name: Run a plaintext cluster on published ports
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../switch/files/alertmanager.yml
        dest: /etc/alertmanager/
        mode: "0644"

    # The image has Debian's binary, and the official image's user, directory and anonymous volume.
    - name: Start the container, on two networks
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
          docker create --name alertmanager --restart always --network monitoring --network-alias pager --env SITE=a \
            --publish 127.0.0.1:9093:9093 --publish 9094:9094 --publish 9094:9094/udp \
            --volume /etc/alertmanager:/etc/alertmanager:ro prom/alertmanager \
            --config.file=/etc/alertmanager/alertmanager.yml --storage.path=data --cluster.peer-timeout=2s \
            --cluster.advertise-address=192.0.2.{{ number }}:9094 --cluster.peer=192.0.2.{{ 3 - number | int }}:9094
          docker network connect --ip 172.30.0.9 receivers alertmanager
          docker start alertmanager
        executable: /bin/bash
      vars:
        number: "{{ hushwire_address[-1] }}"
      changed_when: true

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../switch/tasks/live.yml
