---
- name: Prepare new machines with firewalld, whose Alertmanager will run as root
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../shared/files/alertmanager.yml
        dest: /etc/prometheus/
        mode: "0644"

    - name: Change the service's user
      ansible.builtin.shell: |
        set -e
        mkdir /etc/systemd/system/prometheus-alertmanager.service.d
        printf '[Service]\nUser=root\n' >/etc/systemd/system/prometheus-alertmanager.service.d/root.conf
        systemctl daemon-reload
      changed_when: true

    - name: Open hushwire's port before the installation, only on the first machine
      ansible.builtin.import_tasks: ../shared/tasks/firewalld.yml
      vars:
        ports: "{{ ['9093/tcp'] + (['51820/udp', '51820/tcp'] if number | int == 1 else []) }}"
