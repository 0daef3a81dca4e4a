---
alertmanager:
  vars:
    hushwire_package: "{{ lookup('env', 'HUSHWIRE_PACKAGE') }}"
    hushwire_strict: 65534
    hushwire_container: alertmanager
  hosts:
    machine1.example.org:
      hushwire_address: 10.99.0.1
      ansible_host: 192.0.2.1
      network: host
    machine2.example.org:
      hushwire_address: 10.99.0.2
      ansible_host: 192.0.2.2
      network: bridge
