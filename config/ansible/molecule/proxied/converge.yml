---
- name: Move the cluster, with the guide's task for a script that exits at once
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    guide: "{{ lookup('file', playbook_dir ~ '/../../README.md') }}"
    edit:
      - "(?=    # Replace this task)"
      - "{{ guide.split('block:ansible-leave')[1].split('```')[1].removeprefix('yaml') }}"
  tasks:
    - name: Run the playbook
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        restarts: [1, 2]

    - name: Both members have left
      ansible.builtin.assert:
        that: run.stdout | regex_findall('leave its cluster.*\schanged') | length == 2

    - name: Repeat it, which restarts none
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
