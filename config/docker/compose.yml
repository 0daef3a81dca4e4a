# The stock Alertmanager image on the host's network, started through hushwire's launcher. hushwire runs on the host; see
# config/docs/docker.md. Save your configuration as alertmanager/alertmanager.yml beside this file, and run:
#
#   hushwire install-launcher /opt/hushwire   # once
#   docker compose up --detach
services:
  alertmanager:
    image: prom/alertmanager
    container_name: alertmanager
    # Docker needs both lines to restart the container after a reload by `docker kill --signal HUP`.
    restart: always
    stop_signal: SIGTERM
    # The host's firewall decides who reaches the API. A published port would bypass it.
    network_mode: host
    entrypoint: [/opt/hushwire/hushwire, exec, --, /bin/alertmanager]
    # An entrypoint drops the image's default flags. The launcher adds those of the cluster.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    volumes:
      # Mount the directory: a single mounted file keeps its old content when git or an editor replaces it.
      - ./alertmanager:/etc/alertmanager:ro
      - alertmanager:/alertmanager
      - /opt/hushwire:/opt/hushwire:ro
      - /var/lib/hushwire:/var/lib/hushwire:ro
volumes:
  alertmanager: {}
