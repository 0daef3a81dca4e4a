---
- name: Capture the gossip port and the tunnels between the machines
  ansible.builtin.shell:
    cmd: |
      setsid tcpdump -lnq --immediate-mode -i bridge 'port 9094 or port 51820' >capture 2>capture.log </dev/null &
      timeout 60 sh -c 'until grep -q listening capture.log; do sleep 0.2; done'
    chdir: "{{ scratch }}"
  delegate_to: localhost
  changed_when: true
  when: inventory_hostname == 'machine1.example.org'
