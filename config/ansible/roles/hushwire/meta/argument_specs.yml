---
argument_specs:
  main:
    short_description: Private overlay addresses for Alertmanager's gossip
    description:
      - Installs hushwire, makes a key on each machine, and writes the same configuration file on all machines.
      - Sets the facts C(hushwire_alertmanager_cluster), a value for C(alertmanager_cluster) of the role
        C(prometheus.prometheus.alertmanager), and C(hushwire_alertmanager_flags), the same as one line of flags.
      - All machines of the group must be in the play, without C(serial) and C(--limit).
    options:
      hushwire_address:
        description: Overlay address of this machine, which no other machine has.
        required: true
      hushwire_network:
        description:
          - Network of all overlay addresses, such as C(10.99.0.0/24). The firewall blocks it outside the tunnel.
          - Versions 0.1 and 0.2 refuse it, so install the new version on all machines first.
      hushwire_endpoint:
        description:
          - Name or address, and UDP port, at which the other machines reach this one.
          - The default is C(ansible_host) with port 51820. An empty string is for a machine behind NAT.
          - A list has several of them. Version 0.2 refuses it, so install the new version on all machines first.
        type: raw
      hushwire_tcp_fallback:
        description:
          - Whether the default endpoint also has TCP port 51820, which carries the gossip while UDP is blocked.
          - Set it in the inventory. With C(hushwire_endpoint), add a C(tcp:HOST:PORT) entry to that list instead.
        type: bool
        default: false
      hushwire_alertmanager:
        description:
          - Whether this machine has an Alertmanager. Set it to false for a machine with Prometheus alone.
          - Versions 0.1 and 0.2 refuse the line for such a machine, so install the new version on all machines first.
        type: bool
        default: true
      hushwire_package:
        description:
          - Name of the package in a repository, or a C(.deb) or C(.rpm) file, as a URL or a path on the controller.
        default: hushwire
      hushwire_group:
        description: Inventory group with all machines of the overlay.
        default: alertmanager
      hushwire_config:
        description:
          - Sections of hushwire.toml(5) before the list of machines. They are the same on all machines.
          - The default also has C(hushwire_network), if that is set.
        default: |
          [filter]
          allow = ["tcp/9094", "udp/9094", "icmp"]
      hushwire_public_key:
        description:
          - Public key of a machine that the play cannot reach. Set it in the inventory.
          - The role reads the keys of all other machines.
