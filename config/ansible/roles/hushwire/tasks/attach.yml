---
# For a play with `serial: 1` and `hosts: hushwire_first:GROUP`, after one with hushwire_switch.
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
    - name: Run Alertmanager through hushwire's launcher, with the current addresses
      hushwire_member: {step: attach, member: "{{ _hushwire_arguments }}"}
      register: _hushwire_attached

    - name: Make these changes in the file that created the container, or its next deploy removes hushwire
      ansible.builtin.debug:
        msg: "{{ _hushwire_attached.changes }}"
      # Many users display only the tasks that have changed something.
      changed_when: true
      when: _hushwire_attached.changes != {}

    - name: Wait until it has joined
      ansible.builtin.uri:
        url: "{{ hushwire_alertmanager_url | default(_hushwire_attached.url) }}/api/v2/status"
        use_proxy: false
        force_basic_auth: true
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

# A restarted Alertmanager holds no alerts until Prometheus has resent them. A new cluster is not complete yet.
- name: Wait until the next one may restart
  ansible.builtin.command: hushwire wait --cluster --alert-resend {{ seconds }} --timeout {{ seconds | int + 120 }}
  vars:
    seconds: "{{ alert_resend_seconds | default(130) }}"
  changed_when: false
  when:
    - not ansible_check_mode
    # Either these tasks have restarted it, or earlier ones of this play.
    - (_hushwire_attached is changed and _hushwire_cluster.rc | default(1) == 0)
      or (_hushwire_cluster_at_first.rc | default(1) == 0 and _hushwire_before.pid != _hushwire_member.pid)
