---
# Step 1 of playbook.yml, for all machines at once. It restarts no Alertmanager.
- name: Try a machine that may be offline, since the inventory has its key
  ansible.builtin.ping:
  register: _hushwire_ping
  ignore_unreachable: true
  any_errors_fatal: false
  # Any other failure ends the run at the next task.
  failed_when: false
  when: hushwire_public_key is defined

- name: Go on without an offline machine
  ansible.builtin.meta: end_host
  when: _hushwire_ping is unreachable

# The play cannot gather them, because an offline machine would end the run.
- name: Gather the facts that your own tasks may use, also those of other machines
  ansible.builtin.setup:

- name: Install hushwire
  ansible.builtin.import_tasks: install.yml

- name: Create and share the keys
  ansible.builtin.import_tasks: keys.yml

- name: Check the machine
  ansible.builtin.import_tasks: check.yml

- name: Say what this preview lacks
  ansible.builtin.debug:
    msg: This machine has no key or no hushwire yet, so the preview assumes that no Alertmanager runs here.
  when: not _hushwire_is_there

- name: Plan the run
  ansible.builtin.set_fact:
    _hushwire_plan:
      # The members that are in a cluster, and those of them that have yet to move.
      running: "{{ [young, overlay, moving] | flatten | unique }}"
      moving: "{{ moving }}"
      # A member that runs alone moves before the new ones start, because they get its silences.
      starting: "{{ (alone + stopped) | reject('in', moving) | list }}"
      is_split: "{{ last | length > 1 and not has_strict }}"
      has_strict: "{{ has_strict }}"
      defers_strict: "{{ not has_strict and (moving + _hushwire_peers_outside != [] or (alone != [] and overlay != [])) }}"
  vars:
    members: "{{ _hushwire_reports | selectattr('has_alertmanager') | list }}"
    stopped: "{{ members | selectattr('member.state', '==', 'none') | map(attribute='host') | list }}"
    alone: "{{ members | selectattr('member.state', '==', 'alone') | map(attribute='host') | list }}"
    outside: "{{ members | selectattr('member.state', '==', 'outside') | map(attribute='host') | list }}"
    overlay: "{{ members | selectattr('member.state', '==', 'overlay') | map(attribute='host') | list }}"
    # A member that has just started may not hold the alerts yet, so its pause comes before any other restart.
    young: "{{ members | selectattr('host', 'in', overlay)
      | selectattr('member.age_seconds', '<', _hushwire_pause | int) | map(attribute='host') | list }}"
    has_strict: "{{ _hushwire_reports | selectattr('strict.in_force') | list != [] and not _hushwire_disables_strict | bool }}"
    # The last member of a live cluster is alone too, and may hold the only copy of the silences.
    last: "{{ members | selectattr('member.awaits_peers') | map(attribute='host') | list }}"
    moving: "{{ [outside, last if last | length == 1 and not has_strict else []] | flatten }}"

- name: Refuse to remove strict
  ansible.builtin.fail:
    msg: >-
      strict is on here, and this run would drop it. Set hushwire_strict to Alertmanager's user.
      To turn it off, set it to false, and delete that again once all members have moved to the overlay.
  when: _hushwire_plan.has_strict and _hushwire_report.strict.in_force and not _hushwire_report.strict.configured

- name: Refuse to cut a live cluster
  ansible.builtin.fail:
    msg: >-
      This member is in a live cluster outside the overlay, but strict is already on. Stop it, and repeat the run.
      If no member has moved yet, instead set hushwire_strict to false, and undo that once all members have moved.
  when: _hushwire_plan.has_strict and inventory_hostname in _hushwire_plan.moving

- name: Refuse a cluster that is split already
  ansible.builtin.fail:
    msg: >-
      Several members run alone although their flags name peers, so it is unclear whether this cluster is new or live.
      Repeat the run when they have rejoined, or stop all of them but the one whose silences you want to keep.
  when: _hushwire_plan.is_split and _hushwire_report.member.awaits_peers

- name: Write and load the shared file
  ansible.builtin.import_tasks: load.yml
  vars:
    _hushwire_defers_strict: "{{ _hushwire_plan.defers_strict }}"

- name: Attach the container
  ansible.builtin.import_tasks: container.yml

- name: Start hushwire, now and at boot
  ansible.builtin.systemd:
    name: hushwire
    state: started
    enabled: true
  when: _hushwire_is_there and not _hushwire_has_container

- name: Let the gossip pass firewalld
  ansible.builtin.import_tasks: firewalld.yml

- name: Provide the cluster flags
  ansible.builtin.import_tasks: flags.yml

# This comes after the start, because `attach --migrate` needs the tunnels.
- name: Refuse a member that cannot take a rolling restart
  ansible.builtin.fail:
    msg: >-
      {{ _hushwire_report.member.exception.advice }}. No Alertmanager was restarted.
      With Ansible, run switch.yml instead of a quick restart: see "When a rolling restart isn't possible" in the Ansible guide.
  when: _hushwire_report.member.exception is not none

# hushwire also finds containers that this command cannot: those of podman, and those that PROJECT/SERVICE or a label selects.
- name: Look up the container's image, if `docker` can inspect it
  ansible.builtin.command:
    argv: [docker, container, inspect, --format, "{{ '{{.Image}}' }}", "{{ hushwire_container }}"]
  register: _hushwire_image
  changed_when: false
  failed_when: false
  when: _hushwire_has_container and _hushwire_report.member.state in ['alone', 'outside']

# Step 2 removes the old container before it starts the new one. Docker from a snap, for example, cannot see /opt.
- name: Require that a container can mount and run the launcher
  ansible.builtin.command: >-
    docker run --rm --network none --volume /opt/hushwire:/opt/hushwire:ro --entrypoint /opt/hushwire/hushwire
    {{ _hushwire_image.stdout }} --version
  changed_when: false
  when: _hushwire_image is not skipped and _hushwire_image.rc == 0

- name: Require that the live cluster answers through the tunnels
  ansible.builtin.shell: hushwire wait --joined --timeout 60 {{ _hushwire_or_name_endpoint }} # noqa: command-instead-of-shell
  changed_when: false
  when:
    - _hushwire_plan.moving != [] and inventory_hostname in _hushwire_plan.running
    - _hushwire_plan.running | length > 1 or _hushwire_report.member.state == 'outside'

- name: Require that a member without a cluster reaches the other machines # noqa: command-instead-of-shell
  ansible.builtin.shell: >-
    hushwire wait --peers {{ _hushwire_order | length - 1 }} --timeout 60 {{ _hushwire_or_name_endpoint }}
  changed_when: false
  when: _hushwire_report.member.state == 'alone'

# add_host runs only once, with the variables of the first machine, but the play may have several overlays.
- name: Put the members in the order of step 2
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: hushwire_members
  loop: "{{ (plans | map(attribute='starting') | flatten + plans | map(attribute='running') | flatten) | unique }}"
  vars:
    plans: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('_hushwire_plan', 'defined')
      | map(attribute='_hushwire_plan') | list }}"
  changed_when: false
