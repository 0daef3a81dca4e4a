---
# Runs a copy of rollback.yml as a user does. The user's old tasks are the scenario's tasks/old.yml.
#   typed         the guide's command
#   old_handlers  those of the old tasks; optional
#   fails_at      the task that must end the run; optional
- name: Run rollback.yml
  ansible.builtin.shell:
    cmd: |
      set -e
      cat >rollback.yml
      cp {{ playbook_dir }}/tasks/old.yml old-tasks.yml
      # The tests' inventory has several files.
      {{ typed | replace('inventory.yml', ansible_inventory_sources | join(' -i ')) }}
    stdin: "{{ shipped | replace('handlers: []', 'handlers: ' ~ old_handlers | default([]) | to_json) }}"
    chdir: "{{ scratch }}"
  vars:
    shipped: "{{ lookup('file', playbook_dir ~ '/../../rollback.yml') }}"
    last_task: "{{ rollback.stdout_lines | select('search', 'TASK ') | list | last }}"
  delegate_to: localhost
  register: rollback
  changed_when: true
  failed_when: (rollback.rc != 0) != (fails_at is defined) or fails_at | default('') not in last_task
  when: inventory_hostname == 'machine1.example.org'
