- name: Step 1, on all machines, connect them and restart no Alertmanager
  hosts: alertmanager
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # Installs the package, creates the key, writes the shared file, and starts hushwire: for a container, with
    # `hushwire attach docker:NAME`. A new cluster gets `strict` now. A live one must pass `hushwire wait --joined`.
    # The run ends here if a member cannot take a rolling restart, such as one with --cluster.tls-config.
    - name: Set up the tunnels
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: connect

- name: Step 2, on one machine at a time, run Alertmanager on the overlay
  # Step 1 fills this group, with new and stopped members first. A failure ends the run before the next machine.
  hosts: hushwire_members
  serial: 1
  become: true
  gather_facts: false
  tasks:
    # Replace this task with your own, and add the marked lines. Nothing else creates, stops or changes a container.
    - name: Run the container
      community.docker.docker_container:
        name: "{{ hushwire_container }}"
        image: prom/alertmanager
        restart_policy: always
        entrypoint: [/opt/hushwire/hushwire, exec, --wait=30, --, /bin/alertmanager]  # for hushwire
        stop_signal: SIGTERM                                                          # for hushwire
        stop_timeout: 30                                                              # for hushwire
        command:
          - --config.file=/etc/alertmanager/alertmanager.yml
          - --storage.path=/alertmanager
        network_mode: host  # a published port would bypass the host's firewall
        volumes:
          - /etc/alertmanager:/etc/alertmanager:ro
          - alertmanager:/alertmanager
          - /opt/hushwire:/opt/hushwire:ro          # for hushwire
          - /var/lib/hushwire:/var/lib/hushwire:ro  # for hushwire
      when: hushwire_container != ''

    # `hushwire attach UNIT` restarts an installed service, unless it is attached already. A stopped one is started.
    - name: Attach the service
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: service
      when: hushwire_container == ''

    # The member must be on the overlay now, and pass `hushwire wait --next` if another one runs. After a restart,
    # Prometheus gets 130 s (alert_resend_seconds) to resend its alerts. New and stopped members start without a pause.
    - name: Wait until the next member may restart
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: wait

- name: Step 3, on all machines, block gossip outside the tunnel
  hosts: alertmanager
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    # Fails if a member still runs outside the overlay. Otherwise adds `strict` to the shared file, and reloads
    # hushwire. No later run removes it. Without hushwire_strict, hushwire turns it on by itself after a minute.
    - name: Turn strict on
      ansible.builtin.import_role:
        name: hushwire
        tasks_from: strict
