---
- name: Preview a run just after the second member has started
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Restart the second member
      ansible.builtin.service:
        name: prometheus-alertmanager
        state: restarted
      when: inventory_hostname == 'machine2.example.org'

    - name: Read the member's age
      ansible.builtin.shell: ps -o etimes= $(pidof prometheus-alertmanager)
      register: age
      changed_when: false

    - name: Preview a run whose pause only the first member has behind it
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        options: --check -e alert_resend_seconds={{ hostvars['machine1.example.org'].age.stdout | int - 1 }}

    - name: The second member comes first
      ansible.builtin.assert:
        that: run.stdout | regex_findall('(?s)Run the container.*?(machine[0-9])') == ['machine2', 'machine1']
