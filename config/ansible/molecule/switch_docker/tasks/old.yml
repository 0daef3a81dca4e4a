---
# A rollback keeps the anonymous volume by its name, as the guide requires.
- name: Look for the present container
  community.docker.docker_container_info:
    name: alertmanager
  register: present

- name: Run the user's task, as it is before hushwire
  community.docker.docker_container:
    name: alertmanager
    image: prom/alertmanager
    recreate: true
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
    volumes: "{{ ['/etc/alertmanager:/etc/alertmanager:ro'] + storage }}"
  vars:
    bridges: [{name: monitoring, aliases: [pager]}, {name: receivers, ipv4_address: 172.30.0.9}]
    storage: "{{ present.container.HostConfig.Binds | select('search', ':/alertmanager:') | list if present.exists else [] }}"
