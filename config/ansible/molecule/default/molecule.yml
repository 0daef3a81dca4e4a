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
        - --extra-vars=hushwire_package=${HUSHWIRE_PACKAGE}
        # These machines have no Prometheus.
        - --extra-vars=alert_resend_seconds=15
  env:
    ANSIBLE_ROLES_PATH: ${MOLECULE_PROJECT_DIRECTORY}/roles
  playbooks:
    converge: ${MOLECULE_PROJECT_DIRECTORY}/playbook.yml
scenario:
  test_sequence:
    - check
    - converge
    - idempotence
    - verify
    - verify separate_clusters.yml
    - verify interrupted_run.yml
    - verify unattached_cluster.yml
    - verify refused_file.yml
    - verify new_machine_and_key.yml
    - verify removed_machine.yml
    - verify restarting_role.yml
