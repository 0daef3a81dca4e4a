---
# A rollback keeps the playbook's volume, as the guide requires.
- name: Run the user's task, as it is before hushwire
  community.docker.docker_container:
    name: alertmanager
    image: prom/alertmanager
    recreate: true
    restart_policy: always
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
      - --cluster.advertise-address=192.0.2.{{ number }}:9094
      - --cluster.peer=192.0.2.{{ 3 - number | int }}:9094
    labels: "{{ labels | default(omit) }}"
    ports: ["9093:9093", "9094:9094", "9094:9094/udp"]
    volumes: ["/etc/alertmanager:/etc/alertmanager:ro", "{{ volume | default('alertmanager') }}:/alertmanager"]
