---
argument_specs:
  connect:
    short_description: Step 1 of playbook.yml, which sets up the tunnels
    description:
      - Installs hushwire, makes a key on each machine, and writes the same configuration file on all machines.
      - Sets the facts C(hushwire_alertmanager_cluster), a value for C(alertmanager_cluster) of the role
        C(prometheus.prometheus.alertmanager), and C(hushwire_alertmanager_flags), the same as one line of flags.
        Step 2 attaches the service. An Alertmanager that runs with these flags and without the launcher needs the setting
        of "Bind an overlay address" in config/docs/network.md.
      - All machines of the group must be in the play, without C(serial) and C(--limit).
      - Fills the group C(hushwire_members), in the order in which step 2 must take the machines.
    options: &shared
      hushwire_address:
        description:
          - A new address for this machine's end of the tunnel, from a subnet that your network does not use.
        required: true
      hushwire_network:
        description:
          - Network of all overlay addresses, such as C(10.99.0.0/24). The firewall blocks gossip to it outside the tunnel.
      hushwire_endpoint:
        description:
          - Name or address, and UDP port, at which the other machines reach this one.
          - The default is C(ansible_host) with port 51820. An empty string is for a machine behind NAT.
          - A list has several of them.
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
      hushwire_strict:
        description:
          - User who runs Alertmanager, by name or uid, or a list of users. It becomes C(strict) in the C([filter]) section.
          - C(0) is root's uid. If it is empty, hushwire turns C(strict) on by itself. C(false) turns it off.
          - While a member runs outside the overlay, the role does not add it, because it would cut a live cluster.
        type: raw
        default: ""
      hushwire_unit:
        description: Systemd service of Alertmanager.
        default: prometheus-alertmanager
      hushwire_container:
        description: Name of Alertmanager's Docker container, instead of a service.
        default: ""
  service:
    short_description: Step 2 of playbook.yml, which attaches and starts the service C(hushwire_unit)
    options: {}
  wait:
    short_description: The end of step 2, which waits until the next member may restart
    options:
      alert_resend_seconds:
        description: Time that Prometheus gets to resend its alerts to a restarted member.
        type: int
        default: 130
  strict:
    short_description: Step 3 of playbook.yml, which adds C(hushwire_strict) to the shared file
    options: {}
  main:
    short_description: The first play of switch.yml, and the default entry point
    options:
      <<: *shared
      hushwire_switch:
        description:
          - Whether to stop all members but one if any runs outside the overlay.
          - A later play must start them again with the role's C(attach) tasks, as switch.yml does.
        type: bool
        default: false
      hushwire_entrypoint:
        description:
          - Entrypoint for the copy of a container in which a script starts Alertmanager.
          - It must start Alertmanager through the launcher, and pass its arguments on.
        type: list
        elements: str
        default: []
      hushwire_alertmanager_url:
        description:
          - URL at which a machine reaches its own Alertmanager during a switch, with user and password if it needs them.
          - The default comes from Alertmanager's flags.
      hushwire_old_transport:
        description: Services that the switch stops and disables. Name only those that serve nothing but the gossip.
        type: list
        elements: str
        default: []
  rollback_begin:
    short_description: Step 1 of rollback.yml, which turns C(strict) off
    description:
      - The later steps take the same variables, and also C(alert_resend_seconds), C(hushwire_alertmanager_url) and
        C(hushwire_old_transport), whose services they start and enable.
    options:
      hushwire_quick_restart:
        description: Whether all other members restart as soon as the first one answers. Use it after switch.yml.
        type: bool
        default: false
