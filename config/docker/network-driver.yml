# Alertmanager in its own network namespace, connected to the overlay by hushwire's Docker network driver.
#
# hushwire runs on the host as the network driver, see README.md. On every start, the container has its overlay
# address before its first process runs.
#
#   hushwire install-launcher /opt/hushwire   # once
#   docker compose -f network-driver.yml up --detach
services:
  alertmanager:
    image: prom/alertmanager
    restart: unless-stopped
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    networks: [default, gossip]
    ports: ["9093:9093"]
    entrypoint: [/opt/hushwire/hushwire, exec, --, /bin/alertmanager]
    # An entrypoint resets the image's default flags. Cluster addresses among yours are replaced.
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
    # Also mount your /etc/alertmanager/alertmanager.yml, or nobody is paged.
    volumes:
      # Silences and sent notifications. Without this line, docker-compose 1 loses them when it replaces the container.
      - /alertmanager
      - /opt/hushwire:/opt/hushwire:ro
      - /var/lib/hushwire:/var/lib/hushwire:ro

networks:
  default: {}
  # If you have created this network with `docker network create`, write `gossip: {external: true}` instead.
  gossip:
    driver: hushwire
    ipam: {driver: hushwire}
