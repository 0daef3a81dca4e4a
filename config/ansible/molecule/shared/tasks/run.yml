---
# Runs a copy of playbook.yml as a user does. Each variable is optional:
#   edit        a pattern in the playbook, and its replacement
#   inventory   additions to the group's `vars` and `hosts`
#   options     for ansible-playbook
#   fails_with  words of the expected failure
#   own_network true if the container has its own network, and publishes the API
#   restarts    the numbers of this play's machines whose Alertmanager must start anew; no other may
- name: Note Alertmanager's process
  ansible.builtin.command: pidof alertmanager prometheus-alertmanager
  register: pid_before
  changed_when: false
  failed_when: false

- name: Run the playbook
  ansible.builtin.shell:
    cmd: >-
      cat >playbook.yml && printf %s {{ {'alertmanager': inventory | default({})} | to_json | quote }} >more.json &&
      ANSIBLE_FORCE_COLOR=0 timeout 1200 ansible-playbook --diff -i {{ ansible_inventory_sources | join(' -i ') }} -i more.json
      {{ options | default('') }} playbook.yml 2>&1
    stdin: "{{ shipped | regex_replace(edit[0], edit[1]) if edit is defined else shipped }}"
    chdir: "{{ scratch }}"
  vars:
    shipped: "{{ own_network_playbook if own_network | default(false) else shipped_playbook }}"
    errors: "{{ run.stdout_lines | select('match', 'fatal:') | join }}"
  delegate_to: localhost
  run_once: true # noqa: run-once[task]
  register: run
  changed_when: true
  # The diff would show the removal of strict.
  failed_when: >-
    (run.rc != 0) != (fails_with is defined) or fails_with | default('') not in errors
    or run.stdout_lines | select('match', '-strict') | list != []

- name: Only the expected members have restarted
  ansible.builtin.command: pidof alertmanager prometheus-alertmanager
  register: pid_after
  changed_when: false
  failed_when: (pid_after.stdout != pid_before.stdout) != (number | int in restarts | default([]))
