---
- name: Test the switch
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Inspect the container
      community.docker.docker_container_info:
        name: pager
      register: inspect

    - name: The entrypoint has stayed
      ansible.builtin.assert:
        that:
          - inspect.container.Config.Entrypoint == hushwire_entrypoint | default(entrypoint)
          - inspect.container.Config.Cmd == new_command
          - inspect.container.NetworkSettings.Networks | sort == ['bridge']

    - name: Each machine follows the container by name
      ansible.builtin.command: cat /etc/hushwire/hushwire.netns
      register: netns
      changed_when: false
      failed_when: netns.stdout != 'docker:pager'

    - name: Move the first container to the host network
      community.docker.docker_container:
        name: pager
        image: vendor/alertmanager
        entrypoint: "{{ entrypoint }}"
        command: "{{ new_command }}"
        network_mode: host
        volumes: "{{ inspect.container.HostConfig.Binds }}"
      when: inventory_hostname == 'machine1.example.org'

- name: Run the playbook after that move
  ansible.builtin.import_playbook: ../../switch.yml

- name: Test the move
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: The first machine follows no container any more
      ansible.builtin.command: test ! -e {{ item }}
      loop: [/etc/hushwire/hushwire.netns, /etc/systemd/system/hushwire.service.d/container.conf]
      changed_when: false
      when: inventory_hostname == 'machine1.example.org'

    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml
