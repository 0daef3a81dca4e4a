# Migrates members that playbook.yml refuses:
# see "When a rolling restart isn't possible" in config/docs/ansible.md.
- name: Connect the machines
  hosts: alertmanager
  become: true
  roles:
    - role: hushwire
      # If a member runs outside the overlay, stop all but one. The next play starts them again.
      hushwire_switch: true

# With Debian's package of Alertmanager, or a container.
- name: Run Alertmanager
  # One after the other, beginning with the members that are not on the overlay yet.
  hosts: hushwire_first:alertmanager
  serial: 1
  become: true
  vars:
    # A restarted Alertmanager holds no alerts until Prometheus has resent them.
    alert_resend_seconds: 130
  tasks:
    - name: Install Alertmanager
      ansible.builtin.apt:
        name: prometheus-alertmanager
      when: hushwire_container == '' and hushwire_unit == 'prometheus-alertmanager'

    - name: Start Alertmanager on the overlay
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: attach
