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

    - name: Check whether the cluster has all members
      ansible.builtin.command: hushwire wait --cluster --timeout 2
      register: cluster
      changed_when: false
      failed_when: false

    # This restarts it once. Your own flags stay in /etc/default/prometheus-alertmanager.
    - name: Start Alertmanager through hushwire's launcher
      ansible.builtin.command: hushwire attach prometheus-alertmanager
      register: attach
      changed_when: "'is already' not in attach.stdout"
      notify: Wait for the cluster

    # The launcher sets the addresses only at a start, and the inventory may have changed since.
    - name: Check whether Alertmanager runs with the current addresses
      ansible.builtin.shell: >-
        process=/proc/$(systemctl show --value --property MainPID prometheus-alertmanager) &&
        grep --quiet HUSHWIRE_EXEC=overlay "$process/environ" &&
        case "$(xargs --null <"$process/cmdline")" in *'{{ hushwire_alertmanager_flags }}'*) ;; *) false ;; esac
      register: started
      changed_when: started.rc != 0
      failed_when: false
      check_mode: false
      notify: [Restart Alertmanager, Wait for the cluster]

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
