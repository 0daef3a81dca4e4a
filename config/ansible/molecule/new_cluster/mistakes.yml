---
- name: Make mistakes, each of which ends the run
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Misspell the container's name
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {vars: {hushwire_container: misspelled}}
        fails_with: docker:misspelled does not run, but

    - name: Reach a machine through a forwarded port, without an endpoint
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {hosts: {machine1.example.org: {ansible_host: 127.0.0.1, ansible_ssh_extra_args: -o HostName=192.0.2.1}}}
        fails_with: Set its hushwire_endpoint

    - name: Choose the port of the ssh server for the TCP fallback
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {hosts: {machine1.example.org: {hushwire_endpoint: ["192.0.2.1:51820", "tcp:192.0.2.1:22"]}}}
        fails_with: another port with hushwire_endpoint

    - name: Drop strict from the inventory
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {vars: {hushwire_strict: ""}}
        fails_with: this run would drop it

    - name: Make a preshared key on only one machine
      ansible.builtin.command: hushwire genpsk --out /etc/hushwire/cluster.psk
      changed_when: true
      when: inventory_hostname == 'machine1.example.org'

    - name: Use that key
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {vars: {hushwire_config: "[interface]\npreshared_key_file = 'cluster.psk'"}}
        fails_with: cluster.psk

    - name: No machine got that file
      ansible.builtin.shell: rm -f /etc/hushwire/cluster.psk && ! grep cluster.psk /etc/hushwire/hushwire.toml
      changed_when: true

    - name: Forget the launcher
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        edit: ['entrypoint: .*', 'entrypoint: [/bin/alertmanager]']
        fails_with: machine1.example.org runs outside the overlay
        restarts: [1]

    - name: Repair that
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        restarts: [1]
