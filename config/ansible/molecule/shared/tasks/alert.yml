---
- name: Send the alerts, as Prometheus does
  ansible.builtin.uri:
    url: "{{ api }}/alerts"
    method: POST
    body_format: json
    body: [{labels: {alertname: "{{ item }}"}, endsAt: "2100-01-01T00:00:00Z"}]
  loop: "{{ alerts }}"
