---
- name: Add a machine, as the last one of the inventory
  hosts: machine1.example.org
  gather_facts: false
  tasks:
    - name: Add a host to the inventory
      ansible.builtin.add_host:
        name: machine3.example.org
        groups: alertmanager
        hushwire_address: 10.99.0.3

- name: Connect the machines
  hosts: alertmanager
  roles:
    - role: hushwire
      hushwire_switch: true

# Prometheus's role has the peers in its unit, so a new machine makes it restart every member.
- name: Run Alertmanager as Prometheus's role does
  hosts: hushwire_first:alertmanager
  gather_facts: false
  serial: 1
  tasks:
    - name: Before an old member restarts, the new one has joined, and all have had time to get the alerts
      ansible.builtin.uri:
        url: http://{{ item }}:9093/api/v2/status
        use_proxy: false
      loop: "{{ groups.alertmanager }}"
      register: status
      failed_when: >-
        status.json.cluster.status != 'ready' or status.json.cluster.peers | length != 3
        or now().timestamp() - (status.json.uptime | to_datetime('%Y-%m-%dT%H:%M:%S.%f%z')).timestamp() < alert_resend_seconds | int
      when: inventory_hostname != 'machine3.example.org'

    - name: Restart Alertmanager
      ansible.builtin.service:
        name: prometheus-alertmanager
        state: restarted
        enabled: true

    - name: Start Alertmanager on the overlay
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: attach

- name: Test the gossip of all machines
  ansible.builtin.import_playbook: verify.yml
