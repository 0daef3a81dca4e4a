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

- name: Install Alertmanager after hushwire, with the guide's task and a handler
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    repository: "{{ playbook_dir }}/../../../.."
  tasks:
    - name: Provide Debian's package
      ansible.builtin.copy:
        src: "{{ lookup('fileglob', repository ~ '/target/ansible/debs/later/*.deb') }}"
        dest: /root/alertmanager.deb
        mode: "0644"

    - name: Remove Alertmanager from the last machine, and give it a private address with which it could start
      ansible.builtin.shell: |
        set -e
        systemctl stop prometheus-alertmanager
        dpkg --purge prometheus-alertmanager
        rm -r /etc/systemd/hushwire
        ip address add 172.16.0.3/24 dev eth0
        date +@%s >/root/since
      changed_when: true
      when: inventory_hostname == 'machine3.example.org'

    - name: Run the playbook
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        guide: "{{ lookup('file', repository ~ '/config/docs/ansible.md') }}"
        install: "{{ guide.split('block:ansible-install-service -->')[1].split('```')[1][4:] }}"
        inventory: {hosts: {machine3.example.org: {hushwire_address: 10.99.0.3}}}
        edit:
          - (?s)  tasks:\n    . Replace this task.*?\n\n
          - |2
              handlers:
                - {name: Restart, service: {name: prometheus-alertmanager, state: restarted}}
              tasks: {{ install | replace('name: prometheus-alertmanager', 'deb: /root/alertmanager.deb') }}
                  notify: Restart
        restarts: [3]

    - name: It has started only once, and so only through the launcher # noqa: risky-shell-pipe
      ansible.builtin.shell: journalctl --since "$(cat /root/since)" --unit prometheus-alertmanager | grep --count 'Started '
      register: starts
      changed_when: false
      failed_when: starts.stdout != '1'
      when: inventory_hostname == 'machine3.example.org'

    - name: The cluster has all members again
      ansible.builtin.command: hushwire wait --cluster --timeout 120
      changed_when: false

    - name: Test the capture again
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
