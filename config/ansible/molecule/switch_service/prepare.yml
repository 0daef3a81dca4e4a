---
- name: Make a certificate without the overlay's addresses
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Make the key and the certificate
      ansible.builtin.command: >-
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=alertmanager
        -addext subjectAltName=IP:192.0.2.1,IP:192.0.2.2,IP:192.0.2.3
      register: certificate
      changed_when: false

- name: Run a cluster with TLS on port 6783, under firewalld, and beside a proxy that holds port 9094
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Write the files
      ansible.builtin.copy:
        dest: "{{ item.key }}"
        content: "{{ item.value }}"
        mode: "0644"
      loop: "{{ files | dict2items }}"
      loop_control:
        label: "{{ item.key }}"
      vars:
        files:
          /etc/prometheus/alertmanager.yml: "{{ lookup('file', '../shared/files/alertmanager.yml') }}"
          /etc/prometheus/tls.pem: "{{ hostvars.localhost.certificate.stdout }}"
          /etc/prometheus/tls.yml: |
            tls_server_config: {cert_file: tls.pem, key_file: tls.pem}
            tls_client_config: {ca_file: tls.pem}
          /etc/systemd/system/proxy.service: |
            [Service]
            ExecStart=/usr/bin/python3 -m http.server --directory /srv 9094
            [Install]
            WantedBy=multi-user.target

    - name: Start firewalld
      ansible.builtin.import_tasks: ../shared/tasks/firewalld.yml
      vars:
        ports: [6783/tcp, 9093/tcp, 51820/udp]

    - name: Write the cluster flags
      ansible.builtin.import_tasks: tasks/old.yml

    - name: Start both
      ansible.builtin.command: systemctl enable --now prometheus-alertmanager proxy # noqa: command-instead-of-module
      changed_when: true

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Stop the member of the first machine
      ansible.builtin.service:
        name: prometheus-alertmanager
        state: stopped
      when: inventory_hostname == 'machine1.example.org'
