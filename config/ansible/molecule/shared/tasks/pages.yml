---
- name: End the series of fire.yml, if there is one
  ansible.builtin.shell: touch /run/enough /run/fired && sleep 1 && cat /run/fired
  register: fired
  changed_when: true
  when: inventory_hostname == 'machine1.example.org'

- name: Resend the old alert, and fire new ones
  ansible.builtin.import_tasks: alert.yml
  vars:
    alerts: [Before, Silenced, After]

# Each member waits for those before it, one peer timeout for each.
- name: Wait until the last member would have paged
  ansible.builtin.wait_for:
    timeout: "{{ last_page_seconds | default(10) }}"

- name: Each alert was paged, and only once unless it fired during a quick restart
  ansible.builtin.assert:
    that:
      - pages | reject('match', 'Only') | unique | sort == expected
      - pages | reject('match', 'Only') | reject('in', excused) | sort == expected | reject('in', excused) | list
    success_msg: "{{ pages | reject('match', 'Only') | list | length }} pages for {{ expected | length }} alerts"
    fail_msg: "Pages: {{ pages }}"
  vars:
    pages: "{{ lookup('file', lookup('env', 'PAGES')).split() }}"
    expected: "{{ (['After', 'Before'] + hostvars['machine1.example.org'].fired.stdout_lines) | sort }}"
    excused: "{{ may_repeat | default([]) }}"
