---
- name: Note the members, and add a machine
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Inspect the container
      community.docker.docker_container_info:
        name: alertmanager
      register: before

    - name: Add a host to the inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3
        ansible_host: 192.0.2.3

- name: Give the new machine the image
  hosts: machine3.example.org
  gather_facts: false
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: tasks/machine.yml

- name: Connect the machines
  hosts: alertmanager
  roles:
    - role: hushwire
      hushwire_switch: true

- name: Run Alertmanager
  hosts: hushwire_first:alertmanager
  gather_facts: false
  serial: 1
  tasks:
    - name: Create the new container with the guide's task, which verify.yml has copied
      ansible.builtin.include_tasks: "{{ lookup('env', 'MOLECULE_EPHEMERAL_DIRECTORY') }}/bridge.yml"
      when: before is not defined

    - name: Start Alertmanager on the overlay
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: attach

- name: Test the old members
  hosts: machine1.example.org:machine2.example.org
  gather_facts: false
  tasks:
    - name: The member has not restarted
      community.docker.docker_container_info:
        name: alertmanager
      register: after
      failed_when: after.container.State.Pid != before.container.State.Pid

    - name: It has met the new member
      ansible.builtin.uri:
        url: "{{ api }}/status"
      register: status
      failed_when: "'10.99.0.3:9094' not in status.json.cluster.peers | map(attribute='address')"
