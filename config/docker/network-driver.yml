# Alertmanager in its own network namespace, connected to the overlay by hushwire's Docker network driver.
#
# hushwire runs on the host as the network driver, see README.md. On every start, the container has its overlay
# address before its first process runs, without a sysctl and with stock flags.
#
#   docker network create -d hushwire --ipam-driver hushwire gossip   # once
#   docker compose -f network-driver.yml up --detach   # set OVERLAY and PEER in the environment or .env
services:
  alertmanager:
    image: prom/alertmanager
    restart: unless-stopped
    networks: [default, gossip]
    ports: ["9093:9093"]
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --cluster.listen-address=${OVERLAY:-10.99.0.1}:9094
      - --cluster.peer=${PEER:-10.99.0.2}:9094

networks:
  default: {}
  gossip:
    external: true
