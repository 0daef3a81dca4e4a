---
- name: Begin a switch in ways that must change no member
  hosts: alertmanager
  gather_facts: false
  any_errors_fatal: true
  vars:
    switch: ansible-playbook -i {{ ansible_inventory_sources | join(' -i ') }} {{ playbook_dir }}/../../switch.yml
    is_first: "{{ inventory_hostname == 'machine1.example.org' }}"
  tasks:
    - name: Run the role by its default entry point, with root's uid
      ansible.builtin.include_role:
        name: hushwire
      vars:
        hushwire_strict: 0

    - name: The file defers strict, which would cut the cluster
      ansible.builtin.command: grep '^# strict waits' /etc/hushwire/hushwire.toml
      changed_when: false

    - name: The switch refuses root's uid for members with another one
      ansible.builtin.command: "{{ switch }} -e {{ {'hushwire_strict': 0} | to_json | quote }}"
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or 'hushwire_strict must include 65534' not in playbook.stdout ~ playbook.stderr
      when: is_first

    - name: Write an inventory with two overlays
      ansible.builtin.copy:
        dest: "{{ scratch }}/overlays.ini"
        content: |
          [production]
          machine1.example.org hushwire_group=production
          [staging]
          machine2.example.org hushwire_group=staging
        mode: "0644"
      delegate_to: localhost
      when: is_first

    - name: The switch refuses two overlays
      ansible.builtin.command: "{{ switch }} -i {{ scratch }}/overlays.ini"
      delegate_to: localhost
      register: playbook
      changed_when: true
      failed_when: playbook.rc == 0 or 'This play has several overlays' not in playbook.stdout ~ playbook.stderr
      when: is_first
