---
alertmanager:
  vars:
    hushwire_package: "{{ lookup('env', 'HUSHWIRE_PACKAGE') }}"
    hushwire_strict: 65534
    hushwire_container: alertmanager
    api: http://127.0.0.1:9093/api/v2
  hosts:
    machine1.example.org:
      hushwire_address: 10.99.0.1
    machine2.example.org:
      hushwire_address: 10.99.0.2
