---
# Step 3 of rollback.yml, for all machines at once.
- name: Find the member's API
  hushwire_member: {step: observe, member: "{{ _hushwire_arguments }}"}
  register: _hushwire_member
  when: hushwire_quick_restart | bool and _hushwire_has_alertmanager

# `hushwire wait --next` would pass with any other member, and this needs all.
- name: Require that the members are one cluster after a quick restart
  ansible.builtin.uri:
    url: "{{ _hushwire_api }}/status"
    use_proxy: false
    headers: "{{ _hushwire_headers }}"
    url_password: "{{ _hushwire_token }}"
  register: _hushwire_status
  vars:
    # A member that was killed stays listed for a while, with its overlay address.
    overlay: "{{ _hushwire_cluster_hosts | map('extract', hostvars, 'hushwire_address') | map('regex_replace', '/.*', '') | list }}"
    listed: "{{ _hushwire_status.json.cluster.peers | default([], true) | map(attribute='address')
      | map('regex_replace', '[][]|:[0-9]+$', '') | list }}"
  until: listed | reject('in', overlay) | list | length == _hushwire_cluster_hosts | length
  retries: 30
  delay: 2
  when: hushwire_quick_restart | bool and _hushwire_has_alertmanager and not ansible_check_mode

- name: Detach the container
  ansible.builtin.command:
    argv: [hushwire, detach, "{{ _hushwire_target }}"]
  changed_when: true
  when: _hushwire_has_container

- name: Stop hushwire, now and at boot
  ansible.builtin.systemd:
    name: hushwire
    state: stopped
    enabled: false
