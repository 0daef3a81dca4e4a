---
- name: Run a plaintext cluster on the host network and on published ports
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Prepare the machine
      ansible.builtin.import_tasks: ../shared/tasks/image.yml

    # With the file `hasty`, it always loses the race of a script that signals Alertmanager and exits at once.
    - name: Write an entrypoint that exits with 0
      ansible.builtin.copy:
        content: |
          #!/bin/sh
          trap '[ -e /etc/alertmanager/hasty ] || { kill $!; wait; }; exit 0' TERM
          "$@" &
          wait
        dest: /etc/alertmanager/run.sh
        mode: "0755"

    - name: Run the user's task, as it is before hushwire
      ansible.builtin.import_tasks: tasks/old.yml

    - name: Give the cluster its state
      ansible.builtin.import_tasks: ../shared/tasks/live.yml
