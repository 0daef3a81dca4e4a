---
alertmanager:
  vars:
    hushwire_strict: 0
    password: s3cr%40t+word
    with_password: -e hushwire_alertmanager_url=http://admin:{{ password }}@localhost
