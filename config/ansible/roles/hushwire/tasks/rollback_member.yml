---
# Step 2 of rollback.yml, after the user's old tasks.
- name: Give the service its own cluster flags back
  ansible.builtin.command:
    argv: [hushwire, detach, "{{ hushwire_unit }}", --restore, --no-restart, --alert-resend=0]
  changed_when: true
  when: not _hushwire_has_container

- name: Restart the service on its old transport
  block:
    - name: Stop the service, because a proxy may need its gossip port
      ansible.builtin.systemd:
        name: "{{ hushwire_unit }}"
        state: stopped
      when: not _hushwire_has_container

    - name: Start the old transport, now and at boot
      ansible.builtin.service:
        name: "{{ item }}"
        state: started
        enabled: true
      loop: "{{ hushwire_old_transport }}"

    - name: Run your handlers
      ansible.builtin.meta: flush_handlers
  always:
    - name: Start the service, now and at boot
      ansible.builtin.systemd:
        name: "{{ hushwire_unit }}"
        state: started
        enabled: true
      when: not _hushwire_has_container

- name: Forget that an unfinished switch has stopped this member
  hushwire_member: {step: release, member: "{{ _hushwire_arguments }}"}
  when: _hushwire_member.is_held

- name: Wait until the next member may restart
  ansible.builtin.import_tasks: rollback_wait.yml
