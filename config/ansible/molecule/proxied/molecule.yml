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
scenario:
  test_sequence:
    - prepare
    - converge
    - verify
    - verify rollback.yml
    - verify switch.yml
