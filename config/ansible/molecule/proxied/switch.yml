---
- name: Take the switch by mistake, behind a script whose socket stays behind
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    said: "{{ switch.stdout ~ switch.stderr }}"
  tasks:
    - name: Undo unlink-early
      ansible.builtin.replace:
        path: /etc/alertmanager/start.sh
        regexp: ",unlink-early"

    # The script races with Alertmanager at each stop. Without access to its storage, Alertmanager always loses.
    - name: Keep Alertmanager from saving
      ansible.builtin.command: chown root /var/lib/docker/volumes/alertmanager/_data
      changed_when: true

    - name: Run switch.yml
      ansible.builtin.command: >-
        ansible-playbook -i {{ ansible_inventory_sources | join(' -i ') }} --extra-vars {{ given | to_json | quote }}
        {{ playbook_dir }}/../../switch.yml
      vars:
        given: {hushwire_entrypoint: [/etc/alertmanager/start-on-overlay.sh]}
      delegate_to: localhost
      register: switch
      changed_when: true
      failed_when: switch.rc == 0 or 'did not stop cleanly' not in said
      when: inventory_hostname == 'machine1.example.org'

    - name: Look for Alertmanager
      ansible.builtin.command: pidof alertmanager
      register: running
      changed_when: false
      failed_when: false

    - name: The message names the member that is down, and playbook.yml
      ansible.builtin.assert:
        that:
          - down | length == 1
          - ('still down on ' ~ down[0] ~ ',') in said
          - "'run again' not in said and 'Try playbook.yml instead' in said"
        fail_msg: "Down: {{ down }}. {{ said.splitlines() | select('search', 'fatal:') | join }}"
      vars:
        down: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('running.rc') | map(attribute='inventory_hostname') | list }}"
      when: inventory_hostname == 'machine1.example.org'

    - name: Follow its advice # noqa: risky-shell-pipe
      ansible.builtin.shell: >-
        docker logs alertmanager 2>&1 | grep -F '"/run/gossip/from-peer-udp" exists' &&
        rm /run/gossip/from-peer-udp && docker restart alertmanager
      changed_when: true
      when: running.rc != 0

    - name: Alertmanager answers on each machine
      ansible.builtin.uri:
        url: "{{ api }}/status"
      register: status
      until: status is not failed
      retries: 30
      delay: 1
