---
# An interface in a container bypasses the host's firewall.
- name: Check the host firewalls, and the path of large datagrams
  ansible.builtin.command: hushwire doctor --json
  register: _hushwire_doctor
  changed_when: false
  failed_when: >-
    _hushwire_doctor.stdout | from_json | selectattr('result', '==', 'failed') | map(attribute='manual') | select
    | select('search', '(?i)firewall|large datagrams') | list != []
  when: _hushwire_members | rejectattr('is_on_host_network') | list == [] and not ansible_check_mode

- name: Check who holds the gossip port
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_port

- name: Refuse a proxy that would keep that port
  ansible.builtin.fail:
    msg: Another program holds the gossip port. Name its service in hushwire_old_transport. No Alertmanager was changed.
  when: _hushwire_port.is_port_taken and hushwire_old_transport == []

# The members are not read at the same instant. An alert that is in both of the lists was there all the time.
- name: Read the alerts, the cluster and the silences
  ansible.builtin.uri:
    url: "{{ _hushwire_api }}/{{ item }}"
    use_proxy: false
    headers: "{{ _hushwire_headers }}"
    url_password: "{{ _hushwire_token }}"
  loop: [alerts, status, silences, alerts]
  register: _hushwire_read
  check_mode: false
  when: _hushwire_member.is_running

- name: Share them
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_member | combine(more, dict(alert_count=read[3] | length)) }}"
  vars:
    read: "{{ _hushwire_read.results | map(attribute='json') | list }}"
    more:
      alerts: "{{ (read[0] + read[3]) | map(attribute='labels') | list }}"
      lasting_alerts: "{{ read[0] | map(attribute='labels') | select('in', read[3] | map(attribute='labels') | list) | list }}"
      name: "{{ read[1].cluster.name | default('') }}"
      peers: "{{ read[1].cluster.peers | default([], true) }}"
  when: _hushwire_member.is_running

- name: Refuse a switch that would lose alerts or split the cluster
  ansible.builtin.assert:
    that: failed + strangers + lost == []
    fail_msg: >-
      {% if failed %}The run has failed on {{ failed | join(', ') }}.
      {% elif strangers %}The cluster has members that are not in this play: {{ strangers | join(', ') }}.
      {% else %}These alerts do not reach {{ _hushwire_best }}, which would remain: {{ lost[:5] | to_json }}.
      Let each Prometheus send to all members, or move them with --migrate: see `man hushwire`.
      {% endif %}No Alertmanager was changed.
    quiet: true
  vars:
    running: "{{ _hushwire_members | selectattr('name', 'defined') | list }}"
    failed: "{{ _hushwire_members | map(attribute='host') | difference(ansible_play_hosts) }}"
    strangers: "{{ _hushwire_member.peers | rejectattr('name', 'in', running | map(attribute='name') | list)
      | map(attribute='address') | list }}"
    lost: "{{ _hushwire_member.lasting_alerts | reject('in', hostvars[_hushwire_best]._hushwire_member.alerts) | list }}"
  when: _hushwire_member.state == 'outside'

- name: Export the silences
  ansible.builtin.copy:
    content: "{{ _hushwire_read.results[2].json | to_json }}"
    dest: /var/lib/hushwire-silences.json
    backup: true
    mode: "0600"
  when: _hushwire_member.is_running

- name: Stop the other members, also beyond a reboot
  hushwire_member: {step: hold, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_held
  when: _hushwire_member.state != 'overlay' and inventory_hostname != _hushwire_best

# The exit status of a member that was down before the switch says nothing about how it stops.
- name: Share how they have exited
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_member | combine(dict(was_killed=was_killed)) }}"
  vars:
    was_killed: "{{ _hushwire_held.exit_status | default(0) != 0 or _hushwire_held.unsaved | default([]) != [] }}"
  when: _hushwire_member.is_running or _hushwire_member.is_held

- name: Turn back if the remaining member may be killed too
  vars:
    killed: "{{ _hushwire_members | selectattr('was_killed', 'defined') | selectattr('was_killed') | map(attribute='host') | list }}"
  when: killed != [] and hostvars[_hushwire_best]._hushwire_member.state == 'outside'
  block:
    - name: Start the other members again
      hushwire_member:
        step: "{{ 'resume' if 'was_killed' in _hushwire_member else 'release' }}"
        member: "{{ _hushwire_arguments }}"
      register: _hushwire_resumed

    - name: Refuse a switch that would lose the silences
      vars:
        down: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('_hushwire_resumed.is_down')
          | map(attribute='inventory_hostname') | list }}"
      ansible.builtin.fail:
        msg: >-
          Alertmanager did not stop cleanly on {{ killed | join(', ') }}: it must exit with status 0,
          and its files `silences` and `nflog` must be newer than the stop.
          On {{ _hushwire_best }}, that would lose the only copy.
          {% if down %}Alertmanager is still down on {{ down | join(', ') }}, so read its log.
          If socat reports that a socket exists, delete that socket, and restart the container.
          {% else %}The stopped members run again.
          {% endif %}Try playbook.yml instead: a rolling restart needs no saved state.
          If that refuses these members too, a script must start Alertmanager with `exec`, or pass the signal on and `wait` for it.
          Fix that, deploy it to one member at a time, and repeat the run.

# A script that exits too early races with Alertmanager, so these good stops prove nothing about the next one.
- name: Read the saved state, in case the remaining member does not save its own
  hushwire_member: {step: export, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_export
  no_log: true

- name: Wait until they have left
  ansible.builtin.uri:
    url: "{{ _hushwire_api }}/status"
    use_proxy: false
    headers: "{{ _hushwire_headers }}"
    url_password: "{{ _hushwire_token }}"
  register: _hushwire_status
  vars:
    stopped: "{{ _hushwire_outside | rejectattr('host', '==', inventory_hostname) | map(attribute='name') | list }}"
  until:
    - _hushwire_status is not failed
    - _hushwire_status.json.cluster.peers | default([], true) | selectattr('name', 'in', stopped) | list == []
  retries: 60
  delay: 1
  when: inventory_hostname == _hushwire_best

- name: Stop the old transport
  ansible.builtin.service:
    name: "{{ item }}"
    state: stopped
    enabled: false
  loop: "{{ hushwire_old_transport }}"

- name: Allow strict, now that no cluster is left outside the overlay
  ansible.builtin.set_fact:
    _hushwire_defers_strict: false

- name: Configure hushwire again
  ansible.builtin.import_tasks: configure.yml
