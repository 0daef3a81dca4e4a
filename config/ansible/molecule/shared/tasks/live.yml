---
- name: Wait for the cluster
  ansible.builtin.uri:
    url: "{{ api }}/status"
  register: status
  until: status.json.cluster.status | default('') == 'ready' and status.json.cluster.peers | length == ansible_play_hosts | length
  retries: 30
  delay: 3

- name: Add a silence
  ansible.builtin.uri:
    url: "{{ api }}/silences"
    method: POST
    body_format: json
    body:
      matchers: [{name: alertname, value: Silenced, isRegex: false}]
      startsAt: "2020-01-01T00:00:00Z"
      endsAt: "2100-01-01T00:00:00Z"
      createdBy: "{{ inventory_hostname }}"
      comment: must stay

- name: Fire an alert
  ansible.builtin.import_tasks: alert.yml
  vars:
    alerts: [Before]
