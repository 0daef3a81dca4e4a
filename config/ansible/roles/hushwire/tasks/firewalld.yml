---
# firewalld loads the package's zone for hush0 only at a reload, which discards its runtime rules. So reload only for a
# member on the host's network: an interface in a container bypasses the host's firewall.
- name: Look for hush0 on the host
  ansible.builtin.stat:
    path: /sys/class/net/hush0
  register: _hushwire_interface
  when: _hushwire_has_container

- name: Check whether firewalld runs without the zone for hush0
  ansible.builtin.shell: >-
    test -e /usr/lib/firewalld/zones/hushwire.xml && firewall-cmd --state && ! firewall-cmd --info-zone=hushwire
  register: _hushwire_lacks_zone
  changed_when: false
  failed_when: false
  # A switch has observed the container's network, and moves the interface only later.
  when:
    - _hushwire_has_alertmanager
    - not _hushwire_has_container or _hushwire_member.is_on_host_network | default(_hushwire_interface.stat.exists)

# podman's containers have no network between the two commands, so an interrupted run must finish both.
- name: Reload firewalld, and then podman's networks
  ansible.builtin.shell: |
    trap '' HUP INT
    firewall-cmd --reload || exit
    if command -v podman >/dev/null; then podman network reload --all; fi
  changed_when: true
  throttle: 1
  when: _hushwire_lacks_zone is not skipped and _hushwire_lacks_zone.rc == 0
