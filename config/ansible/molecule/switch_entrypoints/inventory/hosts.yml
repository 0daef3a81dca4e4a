---
alertmanager:
  vars:
    hushwire_package: "{{ lookup('env', 'HUSHWIRE_PACKAGE') }}"
    hushwire_strict: 1001
    hushwire_container: pager
    api: http://127.0.0.1:9093/api/v2
    last_page_seconds: 35
    write_config: cp /conf/alertmanager.yml /tmp/written.yml
    alertmanager: >-
      /opt/vendor/alertmanager --config.file=/tmp/written.yml --storage.path=/data
      --cluster.advertise-address=192.0.2.{{ hushwire_address[-1] }}:9094
      --cluster.peer=192.0.2.1:9094 --cluster.peer=192.0.2.3:9094
    launcher: /opt/hushwire/hushwire exec --wait=30 --
  hosts:
    # A shell line.
    machine1.example.org:
      hushwire_address: 10.99.0.1
      entrypoint: [/bin/sh, -ec]
      command: ["{{ write_config }}; exec {{ alertmanager }}"]
      new_command: ["{{ write_config }}; exec {{ launcher }} {{ alertmanager }}"]
    # A script that names the binary, at first without exec.
    machine2.example.org:
      hushwire_address: 10.99.0.2
      entrypoint: [/conf/start.sh]
      hushwire_entrypoint: [/conf/start-on-overlay.sh]
      command: [--log.level=info]
      new_command: "{{ command }}"
    # A script that runs its arguments.
    machine3.example.org:
      hushwire_address: 10.99.0.3
      entrypoint: [/conf/run.sh]
      command: "{{ alertmanager.split() }}"
      new_command: "{{ ['/opt/hushwire/hushwire', 'exec', '--wait=30', '--'] + command }}"
