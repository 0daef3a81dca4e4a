---
- name: Run a plaintext cluster in Docker, while alerts fire
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # The playbook's task mounts another volume, so the silences stay only if the cluster does.
    - name: Run the user's task, as it is before hushwire
      ansible.builtin.import_tasks: tasks/old.yml
      vars:
        volume: before

    - name: Keep the container's network in the playbook
      ansible.builtin.copy:
        content: "{{ own_network_playbook }}\n"
        dest: "{{ lookup('env', 'MOLECULE_EPHEMERAL_DIRECTORY') }}/playbook.yml"
        mode: "0644"
      delegate_to: localhost
      when: inventory_hostname == 'machine1.example.org'

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml

    - name: Fire alerts
      ansible.builtin.import_tasks: ../shared/tasks/fire.yml
