---
# scripts/ansible.sh boots the machines of the inventory before it runs `molecule test`.
driver:
  name: default
  options:
    managed: false
ansible:
  executor:
    args:
      ansible_playbook:
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/inventory.yml
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/inventory/tests.yml
  env:
    ANSIBLE_ROLES_PATH: ${MOLECULE_PROJECT_DIRECTORY}/roles
  playbooks:
    converge: ${MOLECULE_EPHEMERAL_DIRECTORY}/playbook.yml
scenario:
  test_sequence:
    - prepare
    - check
    - converge
    - verify
    - idempotence
    - verify rollback.yml
