---
# firewalld loads the package's zone for hush0 only at a reload, which would close the ports that others have opened at run
# time. So runtime rules stand in for the zone. An interface in a container needs none: it bypasses the host's firewall.
- name: Look for hush0 on the host
  ansible.builtin.stat:
    path: /sys/class/net/hush0
  register: _hushwire_interface
  when: _hushwire_has_container

# The zone trusted accepts everything, so it takes only an interface whose [filter] restricts the traffic. Without one, the
# rules name the overlay address, which hushwire's table closes on all other interfaces.
- name: Allow the gossip until firewalld has loaded its zone # noqa: risky-shell-pipe
  ansible.builtin.shell: |
    set -e
    test -e /usr/lib/firewalld/zones/hushwire.xml && firewall-cmd --quiet --state || exit 0
    summary=$(hushwire check)
    is_open() { echo "$summary" | grep -Eq '^(filter| +filter) .*\b(none|all)\b'; }
    zone=$(firewall-cmd --get-zone-of-interface=hush0) || zone=
    if is_open && [ "$zone" = trusted ] && ! firewall-cmd --quiet --permanent --zone=trusted --query-interface=hush0; then
      firewall-cmd --zone=trusted --remove-interface=hush0
      zone=
    fi
    [ -z "$zone" ] && ! firewall-cmd --info-zone=hushwire >/dev/null || exit 0
    is_open || exec firewall-cmd --zone=trusted --add-interface=hush0
    for protocol in tcp udp; do
      rule="rule family={{ family }} destination address={{ hushwire_address }} port port=9094 protocol=$protocol accept"
      firewall-cmd --quiet --query-rich-rule="$rule" || firewall-cmd --add-rich-rule="$rule"
    done
  vars:
    family: "{{ 'ipv6' if ':' in hushwire_address else 'ipv4' }}"
  register: _hushwire_firewalld
  changed_when: _hushwire_firewalld.stdout != ''
  # A switch has observed the container's network, and moves the interface only later.
  when:
    - _hushwire_has_alertmanager
    - not _hushwire_has_container or _hushwire_member.is_on_host_network | default(_hushwire_interface.stat.exists)
