---
# A rollback keeps the playbook's volume, as the guide requires.
- name: Start the container
  community.docker.docker_container:
    name: alertmanager
    image: prom/alertmanager
    recreate: true
    restart_policy: always
    entrypoint: [/bin/sh, /etc/alertmanager/start.sh]
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
      - --cluster.listen-address=0.0.0.0:9094
      - --cluster.advertise-address=127.0.0.1:4000
      - --cluster.peer=127.0.0.1:4000
    networks: [{name: receivers, ipv4_address: 172.30.0.2}]
    ports: ["9093:9093"]
    volumes: ["/etc/alertmanager:/etc/alertmanager:ro", "{{ volume | default('alertmanager') }}:/alertmanager", "/run/gossip:/run/gossip"]
