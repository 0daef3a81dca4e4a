---
alertmanager:
  vars:
    hushwire_container: ""
    hushwire_strict: prometheus
