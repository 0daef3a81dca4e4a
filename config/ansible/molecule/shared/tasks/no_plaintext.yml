---
# strict lets the empty segments of a TCP handshake pass, since they could be a webhook's.
- name: The capture has the tunnels, and no data on the gossip port # noqa: risky-shell-pipe
  ansible.builtin.shell:
    cmd: grep --quiet '\.51820[ :]' capture && ! grep -P '\.(9094|6783)[ :](?!.*tcp 0$)' capture
    chdir: "{{ scratch }}"
  delegate_to: localhost
  changed_when: false
  when: inventory_hostname == 'machine1.example.org'
