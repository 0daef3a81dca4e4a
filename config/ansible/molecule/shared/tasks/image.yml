---
- name: Write the configuration
  ansible.builtin.copy:
    src: "{{ playbook_dir }}/../shared/files/alertmanager.yml"
    dest: /etc/alertmanager/
    mode: "0644"

# The image has Debian's binary, and by default the official image's user, directory and anonymous volume.
- name: Create the image and two networks
  ansible.builtin.shell:
    cmd: |
      set -eo pipefail
      systemctl enable --now docker
      programs='/bin/sh {{ image_programs | default('') }}'
      mkdir -p /root/image && cd /root/image
      cp --parents -Lr $(ldd /usr/bin/prometheus-alertmanager $programs | grep -oP '\s\K/\S+' | sort -u) \
        $programs /usr/share/prometheus .
      install -D /usr/bin/prometheus-alertmanager bin/alertmanager
      install -d -o nobody alertmanager
      tar --create . | docker import --change 'ENTRYPOINT ["/bin/alertmanager"]' --change 'USER {{ image_user | default(65534) }}' \
        --change 'VOLUME /alertmanager' --change 'WORKDIR /alertmanager' - prom/alertmanager
      docker network create monitoring
      docker network create --subnet 172.30.0.0/24 receivers
    executable: /bin/bash
  changed_when: true
