---
- name: Run members without a cluster, as Debian's package does after its installation
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../shared/files/alertmanager.yml
        dest: /etc/prometheus/
        mode: "0644"

    - name: Start Alertmanager, which needs a private address to advertise
      ansible.builtin.shell: ip address add 172.16.0.{{ number }}/24 dev eth0 && systemctl start prometheus-alertmanager
      changed_when: true

    - name: Start a capture
      ansible.builtin.import_tasks: ../shared/tasks/capture.yml
