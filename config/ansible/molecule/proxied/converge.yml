---
- name: Move the cluster, with the guide's lines for a script that starts socat
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    own_network: true
    with_leave: ["(?=    # Replace this task)", "{{ blocks['block:ansible-leave'] }}"]
    with_both:
      - "(?s)(    # Replace this task.*?)        entrypoint:.*?\n"
      - "{{ blocks['block:ansible-leave'] }}\\1{{ blocks['block:ansible-script-entrypoint'] }}"
  tasks:
    - name: Edit a copy of the script, as the guide says # noqa: risky-shell-pipe
      ansible.builtin.shell:
        cmd: grep -vE 'socat|nc -z|^trap|wait|^sudo' /etc/alertmanager/start.sh && cat
        stdin: "{{ blocks['block:haproxy-script-change'] | regex_findall('(?m)^[+](.*)') | join('\n') }}"
      register: script
      changed_when: false

    - name: Save it next to the playbook
      ansible.builtin.copy:
        content: "{{ script.stdout }}\n"
        dest: "{{ scratch }}/start-on-overlay.sh"
        mode: "0644"
      delegate_to: localhost
      when: inventory_hostname == 'machine1.example.org'

    - name: Hide /opt from the second machine's new containers, as a snap does
      ansible.builtin.shell: |
        set -e
        mkdir -p /run/systemd/system/containerd.service.d
        printf '[Service]\nTemporaryFileSystem=/opt:ro\n' >/run/systemd/system/containerd.service.d/snap.conf
        systemctl daemon-reload
        systemctl restart containerd
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: The trial run fails, while all old members still run
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        edit: "{{ with_both }}"
        fails_with: /opt/hushwire

    - name: Show /opt again
      ansible.builtin.shell: rm -r /run/systemd/system/containerd.service.d && systemctl daemon-reload && systemctl restart containerd
      changed_when: true
      when: inventory_hostname == 'machine2.example.org'

    - name: Keep the launcher as the entrypoint, so that Alertmanager runs as root
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        edit: "{{ with_leave }}"
        fails_with: start the launcher from the script
        restarts: [1, 2]

    - name: Both members have left
      ansible.builtin.assert:
        that: run.stdout | regex_findall('leave its cluster.*\schanged') | length == 2

    - name: Follow that advice
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        edit: "{{ with_both }}"
        restarts: [1, 2]

    - name: Alertmanager has its former user
      ansible.builtin.command: stat --format %u:%g /proc/{{ pid_after.stdout }}
      register: owner
      changed_when: false
      failed_when: owner.stdout != '65534:65534'

    - name: Repeat the run, which restarts none
      ansible.builtin.import_tasks: ../shared/tasks/run.yml
      vars:
        edit: "{{ with_both }}"
