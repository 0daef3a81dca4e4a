---
# Step 2 of playbook.yml for a systemd service, after any task that installs or configures it.
- name: Let other roles restart Alertmanager first
  ansible.builtin.meta: flush_handlers
  # A handler would start a new member without the launcher.
  when: _hushwire_report.member.state != 'none'

# wait.yml has the pause.
- name: Run the service through the launcher
  ansible.builtin.command:
    argv: [hushwire, attach, --json, --alert-resend=0, "{{ hushwire_unit }}"]
  register: _hushwire_attach
  changed_when: _hushwire_attach.rc == 0 and (_hushwire_attach.stdout | from_json).changed
  when: not ansible_check_mode

- name: Let other roles start a new member, now that it is attached
  ansible.builtin.meta: flush_handlers

- name: Start the service, now and at boot
  ansible.builtin.systemd:
    name: "{{ hushwire_unit }}"
    state: started
    enabled: true
  # In a preview, it may not be installed yet.
  when: not ansible_check_mode or _hushwire_report.member.state != 'none'

- name: Preview the start on the overlay
  ansible.builtin.debug:
    msg: "{{ hushwire_unit }} would start or restart through the launcher."
  changed_when: true
  when: ansible_check_mode and not (_hushwire_report.member.state == 'overlay' and _hushwire_report.member.launcher)
