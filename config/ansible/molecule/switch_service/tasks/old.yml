---
- name: Write the cluster flags
  ansible.builtin.copy:
    dest: /etc/default/prometheus-alertmanager
    content: >-
      ARGS="--cluster.listen-address=192.0.2.{{ number }}:6783 --cluster.peer=192.0.2.2:6783 --cluster.peer=192.0.2.3:6783
      --cluster.peer-timeout=2s --cluster.tls-config=/etc/prometheus/{{ tls_file | default('tls.yml') }}"
    mode: "0644"
