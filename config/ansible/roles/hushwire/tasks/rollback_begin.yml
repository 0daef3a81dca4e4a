---
# Step 1 of rollback.yml, for all machines at once. It restarts no Alertmanager.
- name: Gather the facts that your old tasks may use
  ansible.builtin.setup:

- name: Check Python
  ansible.builtin.import_tasks: python.yml
  when: _hushwire_has_alertmanager

- name: Refuse a quick restart of several overlays at once
  ansible.builtin.fail:
    msg: >-
      This play has several overlays, and a quick restart would check only one member before all others restart.
      Run it for one at a time, as with --limit {{ hushwire_group }}. No Alertmanager was changed.
  when: hushwire_quick_restart | bool and ansible_play_hosts_all | difference(groups[hushwire_group]) != []
  any_errors_fatal: true

- name: Require that each member outside this run is down
  vars:
    left_out: "{{ groups[hushwire_group] | reject('in', ansible_play_hosts_all) | reject('in', without_member) | list }}"
    without_member: "{{ groups[hushwire_group] | map('extract', hostvars) | selectattr('hushwire_alertmanager', 'defined')
      | selectattr('hushwire_alertmanager', 'falsy', convert_bool=true) | map(attribute='inventory_hostname') | list }}"
  when: left_out != []
  any_errors_fatal: true
  block:
    - name: Try the machines that the run leaves out
      ansible.builtin.ping:
      delegate_to: "{{ item }}"
      loop: "{{ left_out }}"
      register: _hushwire_pings
      ignore_unreachable: true
      any_errors_fatal: false
      failed_when: false

    # A machine that Ansible cannot reach may still gossip.
    - name: Read the state of the tunnels, if hushwire runs
      ansible.builtin.command: hushwire status --json
      register: _hushwire_tunnels
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Refuse to roll back a part of the cluster
      ansible.builtin.fail:
        msg: >-
          This run leaves out {{ answering | join(', ') }}, so it would split the cluster.
          Run it for all machines at once, without --limit. Leave a machine out only if it is down for good;
          if it still answers, first stop its Alertmanager and hushwire, and delete it from the inventory.
      vars:
        reached: "{{ _hushwire_pings.results | reject('unreachable') | map(attribute='item') | list }}"
        connected: "{{ (_hushwire_tunnels.stdout | from_json).peers | selectattr('up') | map(attribute='name') | list
          if _hushwire_tunnels.stdout else [] }}"
        answering: "{{ left_out | select('in', reached + connected) | list }}"
      when: answering != []

- name: Observe Alertmanager
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_member
  when: _hushwire_has_alertmanager

- name: Keep a copy of the silences, in case no member saves its own
  when: hushwire_quick_restart | bool and _hushwire_has_alertmanager and _hushwire_member.is_running
  block:
    - name: Read the silences
      ansible.builtin.uri:
        url: "{{ _hushwire_api }}/silences"
        use_proxy: false
        headers: "{{ _hushwire_headers }}"
        url_password: "{{ _hushwire_token }}"
      register: _hushwire_silences
      check_mode: false

    - name: Export the silences
      ansible.builtin.copy:
        content: "{{ _hushwire_silences.json | to_json }}"
        dest: /var/lib/hushwire-silences.json
        backup: true
        mode: "0600"

- name: Delete strict from the shared file
  ansible.builtin.replace:
    path: /etc/hushwire/hushwire.toml
    regexp: '^ *strict *= *(\[[^]]*])?.*\n'

- name: Add a filter that allows everything, if the file has none
  ansible.builtin.replace:
    path: /etc/hushwire/hushwire.toml
    regexp: '(?s)\A(?!.*^ *\[filter])(.*)'
    replace: '\1\n[filter]\nallow = ["all"]\n'

- name: Keep strict from turning itself on
  ansible.builtin.replace:
    path: /etc/hushwire/hushwire.toml
    regexp: '^( *\[filter].*)'
    replace: '\1\nstrict = false'

# A member that is still on the overlay reaches this one only through the interface in its container.
# Without --force, `attach` may not recognize Alertmanager in a stopped container that has its old start script again.
- name: Attach the container again, if an earlier run has detached it
  ansible.builtin.command:
    argv: [hushwire, attach, --force, "{{ _hushwire_target }}"]
    creates: /etc/hushwire/hushwire.netns
  when: _hushwire_has_container

# An earlier run may have been interrupted before this task.
- name: Load the file
  ansible.builtin.shell: hushwire check >/dev/null && systemctl reload-or-restart hushwire
  changed_when: true

# A running member may be the only one that pages, so the stopped ones come first.
- name: Put the members in the order of step 2
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: hushwire_members
  loop: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('_hushwire_member.is_running', 'defined')
    | sort(attribute='_hushwire_member.is_running') | map(attribute='inventory_hostname') | list }}"
  changed_when: false
