---
# Starts firewalld with these `ports`, and with another service's port that a reload would close.
- name: Start firewalld # noqa: risky-shell-pipe
  ansible.builtin.shell: |
    set -e
    firewall-offline-cmd {{ ports | map('regex_replace', '^', '--add-port=') | join(' ') }}
    systemctl start firewalld
    firewall-cmd --add-port=8000/tcp
  changed_when: true
