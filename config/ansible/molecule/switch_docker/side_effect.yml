---
- name: Fail three times
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    run: ansible-playbook --inventory {{ playbook_dir }}/inventory {{ playbook_dir }}/../../switch.yml
    state: docker inspect --format '{% raw %}{{ .State.Status }} {{ .HostConfig.RestartPolicy.Name }}{% endraw %}' alertmanager
    is_first: "{{ inventory_hostname == 'machine1.example.org' }}"
  tasks:
    - name: Give each member an alert that the other lacks
      ansible.builtin.import_tasks: ../shared/tasks/alert.yml
      vars:
        alerts: ["Only{{ hushwire_address[-1] }}"]

    - name: The playbook refuses
      ansible.builtin.command: "{{ run }}"
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or 'Only2' not in playbook.stdout ~ playbook.stderr
      when: is_first

    - name: Send all alerts to the second member, which must therefore remain
      ansible.builtin.import_tasks: ../shared/tasks/alert.yml
      vars:
        alerts: [Only1]

    - name: Let both scripts exit before Alertmanager has saved
      ansible.builtin.command: touch /etc/alertmanager/hasty
      changed_when: true

    - name: The playbook turns back, although the exit status is 0
      ansible.builtin.command: "{{ run }}"
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or 'did not stop cleanly on machine1' not in playbook.stdout ~ playbook.stderr
      when: is_first

    - name: Both members still run, without strict
      ansible.builtin.shell: "{{ state }} && ! grep '^strict' /etc/hushwire/hushwire.toml"
      register: container
      changed_when: false
      failed_when: container.rc != 0 or container.stdout != 'running always'

    - name: Wait until the cluster has forgotten the killed member
      ansible.builtin.uri:
        url: "{{ api }}/status"
      register: status
      until: status.json.cluster.status | default('') == 'ready' and status.json.cluster.peers | length == 2
      retries: 40
      delay: 3

    - name: Let the first member win the race, but not the remaining one
      ansible.builtin.file:
        path: /etc/alertmanager/hasty
        state: absent
      when: is_first

    - name: Let handshakes pass, but no state exchange
      ansible.builtin.command: >-
        nft 'add table inet fault; add chain inet fault in { type filter hook input priority 0; };
        add rule inet fault in udp dport 51820 udp length > 200 drop'
      changed_when: true

    - name: The playbook fails, because the first member cannot join
      ansible.builtin.command: "{{ run }}"
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or 'has not joined' not in playbook.stdout ~ playbook.stderr
      when: is_first

    - name: It has said what the user's task needs
      ansible.builtin.assert:
        that: item in playbook.stdout
        quiet: true
      loop: [set entrypoint, set stop_signal, --wait=30, "/opt/hushwire:/opt/hushwire:ro", ":/alertmanager:rw", 9094/udp]
      when: is_first

    - name: Restart Docker on the first machine
      ansible.builtin.service:
        name: docker
        state: restarted
      when: is_first

    - name: Only the second member runs
      ansible.builtin.command: "{{ state }}"
      register: container
      changed_when: false
      failed_when: container.stdout != ('exited no' if is_first else 'running always')

    - name: It has the silences that it had not saved
      ansible.builtin.uri:
        url: "{{ api }}/silences"
      register: silences
      failed_when: silences.json | length != 2
      when: not is_first

    - name: Make the launcher's copy differ from the package, as after an upgrade
      ansible.builtin.shell: cd /opt/hushwire && cp hushwire old && echo >>old && mv old hushwire
      changed_when: true

    - name: Repair the network
      ansible.builtin.command: nft delete table inet fault
      changed_when: true
