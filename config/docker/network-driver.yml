# Alertmanager in its own network namespace, connected to the overlay by hushwire's Docker network driver.
#
# hushwire runs on the host as the network driver, see config/docs/docker/driver.md. On every start, the container has its
# overlay address before its first process runs. Put your alertmanager.yml beside this file, and run:
#
#   hushwire install-launcher /opt/hushwire   # once
#   docker compose -f network-driver.yml up --detach
services:
  alertmanager:
    image: prom/alertmanager
    container_name: alertmanager
    # Docker needs both lines to restart the container after a reload by `docker kill --signal HUP`.
    restart: always
    stop_signal: SIGTERM
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    networks: [default, gossip]
    ports: ["9093:9093"]
    entrypoint: [/opt/hushwire/hushwire, exec, --, /bin/alertmanager]
    # An entrypoint resets the image's default flags. Cluster addresses among yours are replaced.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager:/alertmanager
      - /opt/hushwire:/opt/hushwire:ro
      - /var/lib/hushwire:/var/lib/hushwire:ro
volumes:
  alertmanager: {}
networks:
  default: {}
  # If you have created this network with `docker network create`, write `gossip: {external: true}` instead.
  gossip:
    driver: hushwire
    ipam: {driver: hushwire}
