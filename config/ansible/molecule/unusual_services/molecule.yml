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
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/inventory/services.yml
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/inventory
  env:
    ANSIBLE_ROLES_PATH: ${MOLECULE_PROJECT_DIRECTORY}/roles
scenario:
  test_sequence:
    - prepare
    - verify preview.yml
    - verify
    - verify pause.yml
    - verify password.yml
    - verify order.yml
    - verify limit.yml
