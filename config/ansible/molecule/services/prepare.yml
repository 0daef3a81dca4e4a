---
- name: Run a plaintext cluster of services that listen on one address
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Write the configuration
      ansible.builtin.copy:
        src: ../shared/files/alertmanager.yml
        dest: /etc/prometheus/
        mode: "0644"

    - name: First start members whose peer refuses them
      ansible.builtin.shell: |
        echo 'ARGS="--cluster.advertise-address=192.0.2.{{ number }}:9094 --cluster.peer=192.0.2.254:9094"' \
          >/etc/default/prometheus-alertmanager && systemctl start prometheus-alertmanager
      changed_when: true

    - name: The playbook does not take them for a new cluster
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        fails_with: unclear whether this cluster is new or live

    - name: Start them as a cluster
      ansible.builtin.shell: |
        echo 'ARGS="--cluster.listen-address=192.0.2.{{ number }}:9094 --cluster.peer=192.0.2.{{ 3 - number | int }}:9094"' \
          >/etc/default/prometheus-alertmanager && systemctl restart prometheus-alertmanager
      changed_when: true

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml
