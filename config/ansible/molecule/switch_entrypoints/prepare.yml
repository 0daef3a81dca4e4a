---
- name: Run a plaintext cluster whose containers have entrypoints of their own
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../shared/files/alertmanager.yml
        dest: /etc/alertmanager/
        mode: "0644"

    - name: Write the scripts
      ansible.builtin.copy:
        content: "#!/bin/sh -e\n{{ write_config }}\n{{ item.start }} \"$@\"\n"
        dest: /etc/alertmanager/{{ item.name }}
        mode: "0755"
      loop:
        - {name: run.sh, start: exec}
        - {name: start.sh, start: "{{ alertmanager }}"}
        - {name: start-on-overlay.sh, start: "exec {{ launcher }} {{ alertmanager }}"}

    - name: Create an image with another path and user than the official one, and an anonymous volume
      ansible.builtin.shell:
        cmd: |
          set -eo pipefail
          systemctl start docker
          mkdir /root/image && cd /root/image
          cp --parents -Lr $(ldd /usr/bin/prometheus-alertmanager /bin/cp | grep -o '/lib[^ ]*' | sort -u) \
            /bin/sh /bin/cp /usr/share/prometheus .
          install -D /usr/bin/prometheus-alertmanager opt/vendor/alertmanager
          install -d -o 1001 data tmp
          tar --create . | docker import --change 'USER 1001' --change 'VOLUME /data' - vendor/alertmanager
        executable: /bin/bash
      changed_when: true

    - name: Start the container
      community.docker.docker_container:
        name: pager
        image: vendor/alertmanager
        restart_policy: always
        # Below an init, a shell dies of SIGTERM at once, instead of ignoring it until Docker's timeout.
        init: true
        entrypoint: "{{ entrypoint }}"
        command: "{{ command }}"
        ports: ["9093:9093", "9094:9094", "9094:9094/udp"]
        volumes: ["/etc/alertmanager:/conf:ro"]

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml
