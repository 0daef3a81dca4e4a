---
- name: All members are on the overlay
  ansible.builtin.uri:
    url: "{{ api }}/status"
  register: status
  until: >-
    status.json.cluster.status == 'ready' and status.json.cluster.peers | map(attribute='address') | sort
    == ansible_play_hosts | map('extract', hostvars, 'hushwire_address') | map('regex_replace', '$', ':9094') | sort
  retries: 30
  delay: 3

- name: The silences of all members have stayed
  ansible.builtin.uri:
    url: "{{ api }}/silences"
  register: silences
  failed_when: silences.json | map(attribute='createdBy') | sort != ansible_play_hosts | sort

- name: The file has strict, and no member is held
  ansible.builtin.shell: grep '^strict = ' /etc/hushwire/hushwire.toml && test ! -e /var/lib/hushwire-held
  changed_when: false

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

- name: Each alert was paged once
  ansible.builtin.assert:
    that: pages | reject('match', 'Only') | sort == (['After', 'Before'] + hostvars['machine1.example.org'].fired.stdout_lines) | sort
    success_msg: "{{ pages | length }} pages"
    fail_msg: "Pages: {{ pages }}"
  vars:
    pages: "{{ lookup('file', lookup('env', 'PAGES')).split() }}"
