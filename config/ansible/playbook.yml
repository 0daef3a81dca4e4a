- name: Connect the machines
  hosts: alertmanager
  become: true
  roles:
    - hushwire

# With Debian's package of Alertmanager. The README shows this play with the role of prometheus.prometheus.
- name: Run Alertmanager
  hosts: alertmanager
  become: true
  # Restart one Alertmanager after the other.
  serial: 1
  vars:
    # A restarted Alertmanager holds no alerts until Prometheus has resent them.
    alert_resend_seconds: 130
  tasks:
    - name: Install Alertmanager
      ansible.builtin.apt:
        name: prometheus-alertmanager

    # hushwire's package gives Alertmanager the flags of the overlay at each start. Your own stay in this file.
    - name: Remove the flags that earlier versions needed
      ansible.builtin.command: hushwire alertmanager-flags --remove-from /etc/default/prometheus-alertmanager
      register: former_flags
      changed_when: former_flags.stdout is match('removed')

    - name: Check whether Alertmanager runs with the current flags
      ansible.builtin.command:
        argv: [grep, --quiet, --fixed-strings, --regexp, "{{ hushwire_alertmanager_flags }}", /run/hushwire-alertmanager]
      register: started
      changed_when: started.rc != 0
      failed_when: false
      check_mode: false
      notify: [Restart Alertmanager, Wait for the cluster]

    - name: Check whether the cluster has all members
      ansible.builtin.command: hushwire wait --cluster --timeout 2
      register: cluster
      changed_when: false
      failed_when: false

  handlers:
    - name: Restart Alertmanager
      ansible.builtin.service:
        name: prometheus-alertmanager
        state: restarted
      # In check mode, a new machine has no Alertmanager.
      ignore_errors: "{{ ansible_check_mode }}"

    # Then the next Alertmanager may restart. A new cluster has all members only after the last one has started.
    - name: Wait for the cluster
      ansible.builtin.command: >-
        hushwire wait --cluster --alert-resend {{ alert_resend_seconds }} --timeout {{ alert_resend_seconds | int + 120 }}
      when: cluster.rc | default(1) == 0
      changed_when: false
