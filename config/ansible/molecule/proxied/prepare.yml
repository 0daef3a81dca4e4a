---
- name: Run a cluster behind HAProxy and socat, while alerts fire
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # With PAM, sudo stays as the command's parent.
    - name: Configure the image's sudo
      ansible.builtin.shell: |
        set -e
        mkdir -p /root/image/etc/pam.d && cd /root/image
        printf '%s\n' 'Defaults !fqdn' 'root ALL=(ALL) ALL' >etc/sudoers
        printf '%s required pam_permit.so\n' auth account session >etc/pam.d/sudo
        cp --parents /etc/passwd /etc/group .
      changed_when: true

    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml
      vars:
        image_programs: >-
          /usr/bin/socat /usr/bin/nc /usr/bin/pgrep /usr/bin/pkill /usr/bin/chown /usr/bin/sleep
          /usr/bin/sudo /usr/libexec/sudo/sudoers.so /lib/*/security/pam_permit.so
        image_user: 0

    - name: Make the key and the certificate of both proxies
      ansible.builtin.command: openssl req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=proxy
      delegate_to: localhost
      register: certificate
      changed_when: false
      when: inventory_hostname == 'machine1.example.org'

    - name: Write the files
      ansible.builtin.copy:
        dest: "{{ item.key }}"
        content: "{{ item.value }}"
        mode: "0644"
      loop: "{{ files | dict2items }}"
      loop_control:
        label: "{{ item.key }}"
      vars:
        other: 192.0.2.{{ 3 - number | int }}
        tls: ssl crt /etc/haproxy/proxy.pem ca-file /etc/haproxy/proxy.pem verify required
        files:
          /etc/haproxy/proxy.pem: "{{ hostvars['machine1.example.org'].certificate.stdout }}"
          /etc/haproxy/haproxy.cfg: |
            global
              maxconn 100
            defaults
              timeout connect 10s
              timeout client 1m
              timeout server 1m
            listen streams-out
              bind /run/gossip/streams mode 666
              server other {{ other }}:4001 {{ tls }}
            listen streams-in
              bind :4001 {{ tls }}
              server member 172.30.0.2:9094
            listen datagrams-out
              bind /run/gossip/datagrams mode 666
              server other {{ other }}:4002 {{ tls }}
            listen datagrams-in
              bind :4002 {{ tls }}
              server member /run/gossip/from-peer-udp
          /etc/alertmanager/start.sh: |
            #!/bin/sh
            chown -R nobody /alertmanager
            socat TCP-LISTEN:4000,fork UNIX:/run/gossip/streams &
            until nc -z 127.0.0.1 4000; do sleep 1; done
            socat -u UDP-RECVFROM:4000,fork UNIX:/run/gossip/datagrams &
            until nc -zu 127.0.0.1 4000; do sleep 1; done
            socat UNIX-LISTEN:/run/gossip/from-peer-udp,fork UDP4:127.0.0.1:9094 &
            until nc -zU /run/gossip/from-peer-udp; do sleep 1; done
            sudo -u nobody /bin/alertmanager "$@" &
            trap 'kill -HUP $!' HUP
            trap 'kill $!; exit 0' TERM
            while true; do wait; done

    - name: Start HAProxy
      ansible.builtin.shell: install -d -o nobody /run/gossip && systemctl restart haproxy
      changed_when: true

    - name: Start the container
      ansible.builtin.import_tasks: tasks/old.yml
      vars:
        volume: before

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Start a capture
      ansible.builtin.import_tasks: ../shared/tasks/capture.yml

    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml
