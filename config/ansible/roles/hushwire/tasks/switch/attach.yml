---
# For a play with `serial: 1` and `hosts: hushwire_first:GROUP`, after one with hushwire_switch.
- name: Check Python
  ansible.builtin.import_tasks: ../python.yml

- name: Let other roles restart Alertmanager before the checks and waits
  ansible.builtin.meta: flush_handlers

- name: Check whether the cluster has all members
  ansible.builtin.command: hushwire wait --cluster --timeout 2
  register: _hushwire_cluster
  changed_when: false
  failed_when: false

- name: Check whether a switch has stopped this member
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_before

- name: Attach Alertmanager
  vars:
    anchor: "{{ hostvars[_hushwire_anchor].hushwire_alertmanager_cluster['listen-address'] }}"
    must_join: "{{ _hushwire_before.is_held and inventory_hostname != _hushwire_anchor and not ansible_check_mode }}"
  block:
    - name: Run Alertmanager through hushwire's launcher, on its current address
      hushwire_member:
        step: attach
        member: "{{ _hushwire_arguments }}"
        # One of each pair must dial the other. Only members of formerly separate clusters need a restart for that.
        required_peers: >-
          {{ _hushwire_present | rejectattr('peer_flags', 'contains', hushwire_alertmanager_cluster['listen-address'])
          | map(attribute='address') | intersect(hushwire_alertmanager_cluster.peers) if _hushwire_present else [] }}
        spare: "{{ spare if _hushwire_export is defined and inventory_hostname == _hushwire_anchor else omit }}"
      vars:
        spare: >-
          {{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('_hushwire_export', 'defined')
          | map(attribute='_hushwire_export.saved') | select | first | default({}) }}
      register: _hushwire_attached

    - name: Make these changes in the file that created the container, or its next deploy removes hushwire
      ansible.builtin.debug:
        msg: "{{ _hushwire_attached.changes }}"
      # Many users display only the tasks that have changed something.
      changed_when: true
      when: _hushwire_attached.changes != {}

    - name: Wait until it has joined
      ansible.builtin.uri:
        url: "{{ _hushwire_url or _hushwire_attached.url }}/api/v2/status"
        use_proxy: false
        headers: "{{ _hushwire_headers }}"
        url_password: "{{ _hushwire_token }}"
      register: _hushwire_status
      until: anchor in _hushwire_status.json.cluster.peers | default([], true) | map(attribute='address')
      retries: 8
      delay: 3
      when: must_join
  rescue:
    - name: Check whether the remaining member still runs
      hushwire_member: {step: observe, member: "{{ hostvars[_hushwire_anchor]._hushwire_member.arguments }}"}
      delegate_to: "{{ _hushwire_anchor }}"
      register: _hushwire_remaining
      ignore_unreachable: true
      failed_when: false
      when: must_join

    - name: Stop it again, or it would page alone
      hushwire_member: {step: hold, member: "{{ _hushwire_arguments }}"}
      when: _hushwire_remaining.is_running | default(false)

    - name: End the run
      ansible.builtin.fail:
        msg: Alertmanager has not joined the overlay. Run `hushwire doctor`, fix the cause, and repeat the run.

- name: Let it start at boot again
  hushwire_member: {step: release, member: "{{ _hushwire_arguments }}"}
  when: _hushwire_attached.is_held

- name: Share that the member runs on the overlay
  ansible.builtin.set_fact:
    _hushwire_member: "{{ _hushwire_member | combine(dict(is_missing=false, peer_flags=_hushwire_attached.peer_flags)) }}"
  when: _hushwire_member is defined

# A restarted Alertmanager holds no alerts until Prometheus has resent them.
- name: Protect the alerts from the next restart
  vars:
    # Either these tasks have started it, or earlier ones of this play.
    has_started: "{{ _hushwire_attached is changed or _hushwire_before.pid != _hushwire_member.pid | default(_hushwire_before.pid) }}"
    # Missing members start without a pause, because the cluster needs them. A new or switched cluster has no others.
    is_due: "{{ _hushwire_has_cluster | default(false) and (_hushwire_member.is_present or _hushwire_missing == []) }}"
    # Without hushwire_switch, `attach` moves one member of a live cluster, and `wait --cluster` fails until all have moved.
    was_complete: "{{ _hushwire_cluster.rc | default(1) == 0 and _hushwire_before.state == 'overlay' }}"
    # The check of the cluster also fails if it only times out, so a member that had peers gets its pause in any case.
    had_peers: "{{ _hushwire_has_cluster is undefined and _hushwire_before.state == 'overlay' and _hushwire_before.peer_flags != [] }}"
    must_be_complete: "{{ was_complete or (is_due and _hushwire_expects_all and _hushwire_missing == []) }}"
  when: has_started and not ansible_check_mode
  block:
    - name: Wait until the next one may restart
      ansible.builtin.command: "{{ _hushwire_wait_next }} {{ _hushwire_pause }}"
      changed_when: false
      when: must_be_complete

    - name: Wait only for Prometheus, because the other members may be down
      ansible.builtin.command: "{{ _hushwire_wait_ready }} {{ _hushwire_pause }}"
      changed_when: false
      when: (is_due or had_peers) and not must_be_complete
