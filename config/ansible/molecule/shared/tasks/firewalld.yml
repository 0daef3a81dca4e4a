---
# Starts firewalld with these `ports`. A stand-in for podman logs its arguments, and whether the zone is loaded by then.
- name: Start firewalld # noqa: risky-shell-pipe
  ansible.builtin.shell: |
    set -e
    firewall-offline-cmd {{ ports | map('regex_replace', '^', '--add-port=') | join(' ') }}
    systemctl start firewalld
    printf '#!/bin/sh\necho "$*" $(firewall-cmd --get-zones | grep -o hushwire) >>/run/podman.log\n' >/usr/local/bin/podman
    chmod +x /usr/local/bin/podman
    touch /run/podman.log
  changed_when: true
