---
- name: Run a plaintext cluster in Docker, while alerts fire
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # The playbook's task mounts another volume, so the silences stay only if the cluster does.
    - name: Run the user's task, as it is before hushwire
      community.docker.docker_container:
        name: alertmanager
        image: prom/alertmanager
        restart_policy: always
        command:
          - --config.file=/etc/alertmanager/alertmanager.yml
          - --storage.path=/alertmanager
          - --cluster.advertise-address=192.0.2.{{ number }}:9094
          - --cluster.peer=192.0.2.{{ 3 - number | int }}:9094
        ports: ["9093:9093", "9094:9094", "9094:9094/udp"]
        volumes: ["/etc/alertmanager:/etc/alertmanager:ro"]

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml
