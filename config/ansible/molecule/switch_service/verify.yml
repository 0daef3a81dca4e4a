---
- name: Test the switch
  hosts: alertmanager
  gather_facts: false
  tasks:
    - name: Test the cluster
      ansible.builtin.import_tasks: ../shared/tasks/verify.yml

    - name: Test that nothing has reloaded firewalld
      ansible.builtin.import_tasks: ../shared/tasks/not_reloaded.yml

    - name: Alertmanager starts at boot, and the proxy does not
      ansible.builtin.command: systemctl is-enabled prometheus-alertmanager proxy # noqa: command-instead-of-module
      register: units
      changed_when: false
      failed_when: units.stdout_lines != ['enabled', 'disabled']

    - name: The remaining member got the silences of a stopped one
      ansible.builtin.command: grep --quiet Silenced /var/lib/prometheus/alertmanager/silences
      changed_when: false

    - name: Its first successor had them, and needed no second restart
      ansible.builtin.command: journalctl --unit prometheus-alertmanager --output cat --grep 'msg="Starting Alertmanager"'
      register: starts
      changed_when: false
      failed_when: starts.stdout_lines | length != 2
      when: inventory_hostname == 'machine2.example.org'

    - name: The export has the silences
      ansible.builtin.command: cat /var/lib/hushwire-silences.json
      register: export
      changed_when: false
      failed_when: export.stdout | from_json | length != 3
      when: inventory_hostname != 'machine1.example.org'
