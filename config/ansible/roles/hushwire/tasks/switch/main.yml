---
- name: Check Python
  ansible.builtin.import_tasks: ../python.yml
  when: _hushwire_observes | bool

- name: Install hushwire
  ansible.builtin.import_tasks: ../install.yml

- name: Create and share the keys
  ansible.builtin.import_tasks: ../keys.yml

- name: Observe the Alertmanagers
  ansible.builtin.include_tasks: observe.yml
  when: _hushwire_observes | bool

- name: Configure hushwire
  ansible.builtin.import_tasks: configure.yml

- name: Start hushwire, now and at boot
  ansible.builtin.service:
    name: hushwire
    state: started
    enabled: true
  when: _hushwire_is_there

- name: Let the gossip pass firewalld
  ansible.builtin.import_tasks: ../firewalld.yml

- name: Provide the cluster flags
  ansible.builtin.import_tasks: ../flags.yml

- name: Prepare the Alertmanagers for the overlay
  ansible.builtin.include_tasks:
    file: prepare.yml
    apply:
      any_errors_fatal: true
  when: hushwire_switch | bool
