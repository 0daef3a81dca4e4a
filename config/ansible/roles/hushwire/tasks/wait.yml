---
# The end of step 2 of playbook.yml, in a play with `hosts: hushwire_members` and `serial: 1`.
- name: Let your handlers restart Alertmanager first
  ansible.builtin.meta: flush_handlers

- name: Require that the member has joined on the overlay
  when: not ansible_check_mode
  block:
    # A unit counts as started while its `docker run` is still pulling the image. The tasks below report a failure.
    - name: Wait up to a minute for the container to start
      ansible.builtin.command:
        argv: [hushwire, check, --json, "--member={{ _hushwire_target }}"]
      register: _hushwire_start
      # A failed check may have waited for a minute itself, so it is not repeated.
      until: _hushwire_start.rc != 0 or (_hushwire_start.stdout | from_json).member.state != 'none'
      retries: 30
      delay: 2
      changed_when: false
      ignore_errors: true
      when: _hushwire_has_container

    # Only now is it known whether the container is on the host network.
    - name: Attach the container as it is now
      ansible.builtin.import_tasks: container.yml

    - name: Let the gossip pass firewalld
      ansible.builtin.import_tasks: firewalld.yml
      when: _hushwire_has_container

    - name: Check the machine
      ansible.builtin.import_tasks: check.yml

    - name: Require that the member runs on the overlay
      ansible.builtin.fail:
        msg: >-
          Alertmanager on {{ inventory_hostname }}
          {{ 'does not run' if _hushwire_report.member.state == 'none' else 'runs outside the overlay' }}.
          Your task must start it through the launcher. Read its log, run `hushwire doctor` there, and repeat the run.
          {% if _hushwire_has_container %}Stop the container before you repeat it: your task may not
          restart it for a corrected start script, and the run would fail again.{% endif %}
      when: _hushwire_report.member.state != 'overlay'

# A restarted Alertmanager holds no alerts until Prometheus has resent them. Its age counts, so that a repeated run
# finishes an interrupted pause.
- name: Protect the alerts from the next restart
  vars:
    has_others: "{{ inventory_hostname != _hushwire_order[0] or _hushwire_plan.running | difference([inventory_hostname]) != []
      or _hushwire_report.member.peers_outside != [] }}"
    # No other member would hold the alerts while the only running one restarts.
    precedes_last: "{{ _hushwire_plan.running | length == 1 and _hushwire_plan.starting[-1:] == [inventory_hostname] }}"
    needs_pause: "{{ groups[hushwire_group] | length > 1 and (inventory_hostname in _hushwire_plan.running or precedes_last) }}"
    seconds: "{{ _hushwire_pause if needs_pause else 0 }}"
  when: not ansible_check_mode
  block:
    - name: Wait until it has joined, and Prometheus has resent the alerts
      ansible.builtin.shell: "{{ _hushwire_wait_next }} {{ seconds }} {{ _hushwire_or_name_endpoint }}" # noqa: command-instead-of-shell
      changed_when: false
      when: has_others | bool

    - name: Wait only for Prometheus, because no other member runs
      ansible.builtin.command: "{{ _hushwire_wait_ready }} {{ seconds }}"
      changed_when: false
      when: needs_pause | bool and not has_others | bool
