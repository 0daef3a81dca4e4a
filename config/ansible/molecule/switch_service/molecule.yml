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
        - --inventory=${MOLECULE_PROJECT_DIRECTORY}/molecule/shared/inventory/tests.yml
        - --inventory=${MOLECULE_SCENARIO_DIRECTORY}/inventory
  env:
    ANSIBLE_ROLES_PATH: ${MOLECULE_PROJECT_DIRECTORY}/roles
  playbooks:
    converge: ${MOLECULE_PROJECT_DIRECTORY}/switch.yml
scenario:
  test_sequence:
    - prepare
    - side_effect
    - converge
    - verify
    - idempotence
    - verify rollback.yml
