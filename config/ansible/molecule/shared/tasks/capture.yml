---
- name: Capture the gossip port and the tunnels between the machines
  ansible.builtin.shell:
    cmd: |
      setsid tcpdump -lnq --immediate-mode -i bridge 'port 9094 or port 51820 or ({{ without_tls }})' >capture 2>capture.log </dev/null &
      timeout 60 sh -c 'until grep -q listening capture.log; do sleep 0.2; done'
    chdir: "{{ scratch }}"
  vars:
    # The members of switch_service use this port, with TLS. A plaintext stream of memberlist begins with these bytes.
    without_tls: port 6783 and (udp or tcp[(tcp[12] >> 4) * 4:2] = 0x0982)
  delegate_to: localhost
  changed_when: true
  when: inventory_hostname == 'machine1.example.org'
