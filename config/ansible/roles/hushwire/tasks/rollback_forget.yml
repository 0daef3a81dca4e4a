---
# Step 3 of rollback.yml. A member redials the overlay addresses that it has met for six hours. Without hushwire, those
# connections take the default route, and whoever answers gets the silences in plaintext.

# The script that starts the socats may exit without waiting for Alertmanager.
- name: Let the member leave its cluster, and restart the container
  ansible.builtin.shell: |
    docker exec {{ hushwire_container | quote }} pkill -x alertmanager && sleep 3
    docker restart {{ hushwire_container | quote }}
  changed_when: true
  when: _hushwire_has_container

- name: Restart the service
  ansible.builtin.systemd:
    name: "{{ hushwire_unit }}"
    state: restarted
  when: not _hushwire_has_container

- name: Wait until the next member may restart
  ansible.builtin.import_tasks: rollback_wait.yml
