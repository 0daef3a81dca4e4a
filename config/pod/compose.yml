# Alertmanager and a hushwire sidecar on the host network, for existing setups; for a new one, use run.yml. The two share only
# hushwire's state directory, so they can start, restart and be upgraded in any order, with `docker compose up --detach`.
# Put your alertmanager.yml beside this file.
#
# - Other containers cannot reach Alertmanager by name, and its API listens on all addresses unless you set
#   --web.listen-address.
# - The host's firewall must allow port 51820 and the interface hush0.
# - hushwire's firewall table outlives the sidecar, and would block plaintext gossip after a rollback. Remove the sidecar
#   before the table: a container that is only stopped returns at the next boot.
#     docker compose stop -t 30 alertmanager
#     docker compose rm --stop --force hushwire
#     docker run --rm --network host --cap-add NET_ADMIN hushwire firewall --remove
#   Then deploy your original Compose file.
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
    network_mode: host
    depends_on:
      launcher:
        condition: service_completed_successfully
    entrypoint: [/opt/hushwire/hushwire, exec, --wait=5, --, /bin/alertmanager]
    # An entrypoint resets the image's default flags. Cluster addresses among yours are replaced.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - data:/alertmanager
      - launcher:/opt/hushwire:ro
      - hushwire:/var/lib/hushwire:ro

  hushwire:
    image: hushwire
    # Not --sidecar, with which `strict` would apply to every process on the host.
    command: [up, --watch]
    restart: always
    stop_signal: SIGTERM
    network_mode: host
    cap_drop: [ALL]
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: [/var/run]
    # The image's interval of 5 s costs more CPU time than the tunnel.
    healthcheck: {interval: 30s}
    volumes: ["/etc/hushwire:/etc/hushwire:ro", "hushwire:/var/lib/hushwire"]

volumes:
  launcher: {}
  # The last good configuration, and the gossip addresses for the launcher. No key.
  hushwire: {}
  # Silences and sent notifications.
  data: {}
