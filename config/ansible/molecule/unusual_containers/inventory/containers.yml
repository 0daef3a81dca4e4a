---
alertmanager:
  vars:
    labels:
      com.docker.compose.project: monitoring
      com.docker.compose.service: alertmanager
      com.docker.compose.oneoff: "False"
    # Makes the playbook's task independent of hushwire_container.
    own_network: true
    own_task:
      - '( +)name: "\{\{ hushwire_container }}"([\s\S]*?)entrypoint: .*'
      - !unsafe >-
        \1name: alertmanager\n\1labels: "{{ labels }}"\n\1network_mode: "{{ network | default(omit) }}"\2entrypoint:
        "{{ script | default(['/opt/hushwire/hushwire', 'exec', '--wait=30', '--', '/bin/alertmanager']) }}"
