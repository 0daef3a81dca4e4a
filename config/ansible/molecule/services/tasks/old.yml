---
# The members listened on one address, and can roll back only if they listen on all.
- name: Write the cluster flags
  ansible.builtin.copy:
    dest: /etc/default/prometheus-alertmanager
    content: >
      ARGS="--cluster.listen-address=0.0.0.0:9094 --cluster.advertise-address=192.0.2.{{ number }}:9094
      --cluster.peer=192.0.2.{{ 3 - number | int }}:9094"
    mode: "0644"
  notify: Restart Alertmanager
