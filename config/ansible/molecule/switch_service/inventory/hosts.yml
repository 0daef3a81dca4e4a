---
alertmanager:
  vars:
    hushwire_package: "{{ lookup('env', 'HUSHWIRE_PACKAGE') }}"
    hushwire_strict: prometheus
    hushwire_old_transport: [proxy]
  hosts:
    machine1.example.org:
      hushwire_address: 10.99.0.1
    machine2.example.org:
      hushwire_address: 10.99.0.2
    machine3.example.org:
      hushwire_address: 10.99.0.3
