---
- name: Test the new cluster
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Add a host to this inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3

- name: Add a machine, with a task that uses facts and restarts every member, as Prometheus's role does
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the playbook
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {hosts: {machine3.example.org: {hushwire_address: 10.99.0.3}}}
        edit:
          - (?s)- name. Run the container.*?\n\n
          - !unsafe >-
            - shell: echo 'ARGS="--cluster.listen-address={{ hushwire_alertmanager_cluster["listen-address"] }}
            --web.external-url=http://{{ ansible_facts.hostname }}:9093
            --cluster.peer={{ hushwire_alertmanager_cluster.peers | join(" --cluster.peer=") }}"'
            >/etc/default/prometheus-alertmanager && systemctl restart prometheus-alertmanager\n\n
        restarts: [1, 2, 3]

    - name: The cluster has all members
      ansible.builtin.command: hushwire wait --cluster --timeout 120
      changed_when: false

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
