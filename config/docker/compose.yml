# The stock Alertmanager image, started through hushwire's launcher. Put your alertmanager.yml beside this file, and run:
#
#   hushwire attach docker:alertmanager
#   docker compose up --detach
services:
  alertmanager:
    image: prom/alertmanager
    # hushwire runs on the host, and puts its interface into the container with this name.
    container_name: alertmanager
    # Docker needs both lines to restart the container after a reload by `docker kill --signal HUP`.
    restart: always
    stop_signal: SIGTERM
    ports: ["9093:9093"]
    # At a boot, Docker tells hushwire of this container only after it has started all others.
    entrypoint: [/opt/hushwire/hushwire, exec, --wait=30, --, /bin/alertmanager]
    # An entrypoint drops the image's default flags. The launcher adds those of the cluster.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager:/alertmanager
      - /opt/hushwire:/opt/hushwire:ro
      - /var/lib/hushwire:/var/lib/hushwire:ro
volumes:
  alertmanager: {}
