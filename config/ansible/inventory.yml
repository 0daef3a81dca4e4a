alertmanager:
  vars:
    # scripts/package.sh builds it. Omit this line if your package repository has hushwire.
    hushwire_package: hushwire_0.23.0-1_amd64.deb
    hushwire_network: 10.99.0.0/24
    hushwire_tcp_fallback: true
    hushwire_container: alertmanager
    # The user who runs Alertmanager: `docker top alertmanager -o pid,uid,args` shows the uid.
    hushwire_strict: 65534
  hosts:
    machine1.example.org:
      hushwire_address: 10.99.0.1
    machine2.example.org:
      hushwire_address: 10.99.0.2
