---
# Step 1 of rollback.yml, for all machines at once. It restarts no Alertmanager.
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

# `hushwire wait --joined` reaches the member only through the interface in its container. Without --force, `attach` may not
# recognize Alertmanager in a stopped container that has its old start script again.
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
