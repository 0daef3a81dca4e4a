# Alertmanager in an isolated network namespace, with a hushwire sidecar. Alertmanager owns the namespace, so no failure of
# the sidecar can stop it or cut it off. After Alertmanager's container restarts, the sidecar exits, and its restart policy
# moves it to the new namespace.
#
# A start of Docker or a new container of Alertmanager can leave the sidecar stopped, so it needs
# alertmanager-sidecar.service; see config/docs/run.md. Save your configuration as alertmanager/alertmanager.yml
# beside this file.
#
# At the first start, Alertmanager's log may say that hushwire.toml cannot be read. That is harmless: the launcher gets its
# addresses from the sidecar a moment later.
services:
  # Copies the binary for Alertmanager's entrypoint, and exits.
  launcher:
    image: hushwire
    command: [install-launcher, /opt/hushwire]
    network_mode: none
    cap_drop: [ALL]
    volumes: ["launcher:/opt/hushwire"]

  alertmanager:
    image: prom/alertmanager
    # Docker needs both lines to restart the container after a reload by `docker kill --signal HUP`.
    restart: always
    stop_signal: SIGTERM
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    depends_on:
      launcher:
        condition: service_completed_successfully
    entrypoint: [/opt/hushwire/hushwire, exec, --wait=5, --, /bin/alertmanager]
    # An entrypoint resets the image's default flags. Cluster addresses among yours are replaced.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    # The host's firewall doesn't guard a published port. To restrict the API, see config/docs/security.md.
    ports: ["51820:51820/udp", "51820:51820/tcp", "9093:9093"]
    volumes:
      # Mount the directory: a single mounted file keeps its old content when git or an editor replaces it.
      - ./alertmanager:/etc/alertmanager:ro
      - data:/alertmanager
      - launcher:/opt/hushwire:ro
      - hushwire:/var/lib/hushwire:ro

  hushwire:
    image: hushwire
    command: [up, --sidecar]
    restart: always
    stop_signal: SIGTERM
    network_mode: service:alertmanager
    depends_on: [alertmanager]
    cap_drop: [ALL]
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/var/run]
    # The image's interval of 5 s costs more CPU time than the tunnel. Keep those 5 s if a service waits for
    # `service_healthy`, because Docker's first check comes only after one interval.
    healthcheck: {interval: 30s}
    volumes: ["/etc/hushwire:/etc/hushwire:ro", "hushwire:/var/lib/hushwire"]

volumes:
  launcher: {}
  # The last good configuration, and the gossip addresses for the launcher. No key.
  hushwire: {}
  # Silences and sent notifications.
  data: {}
