alertmanager:
  vars:
    # From scripts/package.sh. Omit this line if your package repository has hushwire.
    hushwire_package: hushwire_0.9.0-1_amd64.deb
    hushwire_network: 10.99.0.0/24
    hushwire_tcp_fallback: true
    # The user who runs Alertmanager. For Docker, replace this line with the two below it, with the name of your
    # container and the uid that `docker top alertmanager -o pid,uid,args` shows.
    hushwire_strict: prometheus
    # hushwire_strict: 65534
    # hushwire_container: alertmanager
  hosts:
    machine1.example.org:
      hushwire_address: 10.99.0.1
    machine2.example.org:
      hushwire_address: 10.99.0.2
