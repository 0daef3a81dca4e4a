---
- name: Write the shared file
  ansible.builtin.template:
    src: hushwire.toml.j2
    dest: /etc/hushwire/hushwire.toml
    mode: "0644"
  register: _hushwire_written

# It is outdated after a new key, an upgrade or an interrupted run. systemd holds the interface during a restart.
- name: Reload hushwire, or restart an outdated one
  ansible.builtin.systemd:
    name: hushwire
    state: "{{ 'restarted' if _hushwire_report.daemon == 'outdated' else 'reloaded' }}"
  when: _hushwire_report.daemon == 'outdated' or (_hushwire_report.daemon == 'current' and _hushwire_written is changed)
