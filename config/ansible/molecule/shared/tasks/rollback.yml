---
# Runs rollback.yml while alerts fire, and tests the result. It takes the variables of run_rollback.yml, and:
#   addresses  those that the members must advertise afterwards
- name: Continue the series of fire.yml
  ansible.builtin.shell: rm -f /run/enough && cat /run/fired
  register: fired_before
  changed_when: true
  when: inventory_hostname == 'machine1.example.org'

- name: Roll back
  ansible.builtin.import_tasks: run_rollback.yml

- name: Alerts have fired meanwhile
  ansible.builtin.command: tail --lines +{{ fired_before.stdout_lines | length + 1 }} /run/fired
  register: fired_meanwhile
  changed_when: false
  failed_when: fired_meanwhile.stdout == ''
  when: inventory_hostname == 'machine1.example.org'

- name: Nothing of hushwire runs, or starts at boot
  ansible.builtin.shell: >-
    ! pidof hushwire && test "$(systemctl is-enabled hushwire)" = disabled &&
    test ! -e /etc/hushwire/hushwire.netns && test ! -e /var/lib/hushwire-held &&
    test "$(grep --count HUSHWIRE_EXEC=overlay "/proc/$(pidof alertmanager prometheus-alertmanager)/environ")" = 0
  changed_when: false

- name: Wait for an alert that the restart cannot have repeated
  ansible.builtin.command: timeout 60 sh -c 'while [ "$(tail -n 1 /run/fired)" = {{ fired_meanwhile.stdout_lines[-1] }} ]; do sleep 1; done'
  changed_when: false
  when: inventory_hostname == 'machine1.example.org'

- name: The members are one cluster on their old addresses
  ansible.builtin.uri:
    url: "{{ api }}/status"
  register: status
  until: status.json.cluster.status == 'ready' and status.json.cluster.peers | map(attribute='address') | sort == addresses
  retries: 30
  delay: 3

- name: The silences of all members have stayed
  ansible.builtin.uri:
    url: "{{ api }}/silences"
  register: silences
  failed_when: silences.json | map(attribute='createdBy') | sort != ansible_play_hosts | sort

- name: Count the pages
  ansible.builtin.import_tasks: pages.yml
  vars:
    may_repeat: "{{ hostvars['machine1.example.org'].fired_meanwhile.stdout_lines if 'quick_restart' in typed else [] }}"
