---
- name: Prepare the changes
  hosts: machine1.example.org
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Add a host to this inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3

    - name: Delete the private key
      ansible.builtin.file:
        path: /etc/hushwire/private.key
        state: absent

    - name: Make a later package, whose binary differs
      ansible.builtin.shell:
        cmd: |
          set -e
          dpkg-deb --raw-extract {{ hushwire_package }} next
          sed -i '/^Version:/s/$/.1/' next/DEBIAN/control
          echo >>next/usr/bin/hushwire
          dpkg-deb -Znone --build next
        chdir: "{{ scratch }}"
      delegate_to: localhost
      changed_when: true

- name: Give the new machine the image
  hosts: machine3.example.org
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

- name: Add a container with its own network, rotate a key, and upgrade hushwire
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Run the playbook, which would time out if it paused for the new member
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory:
          vars: {hushwire_package: "{{ scratch }}/next.deb"}
          hosts: {machine3.example.org: {hushwire_address: 10.99.0.3, network: bridge, alert_resend_seconds: 9999}}
        edit:
          - '( +)network_mode: host.*'
          - !unsafe '\1network_mode: "{{ network | default(''host'') }}"\n\1ports: "{{ [''9093:9093''] if network is defined else omit }}"'
        restarts: [3]

    - name: The launcher's copy is the new binary, and the cluster has all members
      ansible.builtin.shell: cmp /usr/bin/hushwire /opt/hushwire/hushwire && hushwire wait --cluster --timeout 120
      changed_when: false

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false

    - name: Read the public key
      ansible.builtin.shell: hushwire pubkey </etc/hushwire/private.key
      register: key
      changed_when: false

    - name: Switch the third machine off
      ansible.builtin.shell: docker stop alertmanager && systemd-run --on-active=1 systemctl poweroff
      changed_when: true
      when: inventory_hostname == 'machine3.example.org'

- name: Go on without the third machine
  hosts: machine1.example.org:machine2.example.org
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop the second member
      ansible.builtin.command: docker stop alertmanager
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: Change the file while that machine is offline
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory:
          vars: {hushwire_package: "{{ scratch }}/next.deb", hushwire_network: 10.99.0.0/23}
          hosts:
            machine3.example.org:
              hushwire_address: 10.99.0.3
              hushwire_public_key: "{{ hostvars['machine3.example.org'].key.stdout }}"
        restarts: [2]

    - name: The stopped member came first
      ansible.builtin.assert:
        that: run.stdout | regex_findall('(?s)Run the container.*?(machine[0-9])') == ['machine2', 'machine1']

    - name: The new file is loaded
      ansible.builtin.command: grep 10.99.0.0/23 /var/lib/hushwire/etc-hushwire-hushwire.toml
      changed_when: false

    - name: Remove the machine from one file, as a run does that is interrupted before the reload # noqa: command-instead-of-module
      ansible.builtin.command: sed -zi 's/\n\[\[peer]]\nname = "machine3.*//; s#0/23#0/24#' /etc/hushwire/hushwire.toml
      changed_when: true
      when: inventory_hostname == 'machine1.example.org'

    - name: Remove the machine, and edit the user's task
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        inventory: {vars: {hushwire_package: "{{ scratch }}/next.deb"}}
        edit: ['restart_policy: always', 'env: {SITE: b}']
        restarts: [1, 2]

    - name: Doctor finds no fault
      ansible.builtin.command: hushwire doctor
      changed_when: false

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Test the capture
      ansible.builtin.import_tasks: ../shared/tasks/no_plaintext.yml
