---
# Precedes any change in a play that needs library/hushwire_member.py. The role's other tasks also work with Python 3.6.
- name: Look up the version of Python
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", platform, python]

- name: Require Python 3.7 or later
  ansible.builtin.fail:
    msg: >-
      This playbook needs Python 3.7 or later on the machines, but {{ ansible_facts.python.executable }} is
      {{ ansible_facts.python_version }}. Install a later one, and set ansible_python_interpreter to its path in the inventory.
  when: ansible_facts.python_version is version('3.7', '<')
  any_errors_fatal: true
