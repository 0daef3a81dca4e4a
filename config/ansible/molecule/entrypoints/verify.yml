---
- name: Test the switch
  hosts: alertmanager
  gather_facts: false
  vars:
    has_driver: "{{ inventory_hostname == 'machine3.example.org' }}"
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../switch/tasks/verify.yml

    - name: Inspect the container
      community.docker.docker_container_info:
        name: pager
      register: inspect

    - name: The entrypoint has stayed, and so has the driver
      ansible.builtin.assert:
        that:
          - inspect.container.Config.Entrypoint == hushwire_entrypoint | default(entrypoint)
          - inspect.container.Config.Cmd == new_command
          - inspect.container.NetworkSettings.Networks | sort == (['bridge', 'gossip'] if has_driver else ['bridge'])

    - name: The other machines follow the container by name
      ansible.builtin.command: cat /etc/hushwire/hushwire.netns
      register: netns
      changed_when: false
      failed_when: netns.stdout != ('' if has_driver else 'docker:pager')
