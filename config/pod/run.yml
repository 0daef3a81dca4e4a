# Alertmanager and hushwire in one container of the stock image; see config/docs/run.md.
# Save this as compose.yml, and your configuration as alertmanager/alertmanager.yml beside it.
services:
  alertmanager:
    image: prom/alertmanager
    # Docker needs both lines to restart the container after a reload by `docker kill --signal HUP`.
    restart: always
    stop_signal: SIGTERM
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    # hushwire starts as root, and runs Alertmanager as --user, without capabilities.
    user: "0"
    entrypoint: [/usr/local/bin/hushwire, run, --user=65534, --, /bin/alertmanager]
    # An entrypoint resets the image's default flags. Cluster addresses among yours are replaced.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    # NET_ADMIN is for the tunnel. The others change to Alertmanager's user, and pass signals to it.
    # With --user=root, also add DAC_OVERRIDE if Alertmanager uses files of other users.
    cap_drop: [ALL]
    cap_add: [NET_ADMIN, SETUID, SETGID, KILL]
    security_opt: ["no-new-privileges:true"]
    devices: [/dev/net/tun]
    tmpfs: ["/var/run/wireguard:mode=700"]
    # The host's firewall decides who reaches the API. A published port would bypass it.
    network_mode: host
    # Rootless Docker and userns-remap need this line instead; see "A new member with its own network" in config/docs/run.md.
    #ports: ["51820:51820/udp", "51820:51820/tcp", "9093:9093"]
    volumes:
      # Mount the directory: a single mounted file keeps its old content when git or an editor replaces it.
      - ./alertmanager:/etc/alertmanager:ro
      - data:/alertmanager
      - /usr/local/bin/hushwire:/usr/local/bin/hushwire:ro
      - /etc/hushwire:/etc/hushwire:ro
      - hushwire:/var/lib/hushwire

volumes:
  # Silences and sent notifications.
  data: {}
  # The last good configuration and the outage log. No key.
  hushwire: {}
