#!/bin/sh
# The same pod without Quadlet, for podman 4.3 and later: run once as root.
# To start the pod at each boot, run `systemctl enable podman-restart`.
#
# This script is for existing setups; for a new one, use `hushwire run`, as config/docs/run/setups.md shows.
# To upgrade, load the new image, remove the pod, and run the script again.
# podman stops the pod's containers in any order, so always stop alertmanager-app first, also before a shutdown. Otherwise, the
# other members may keep it until it times out, and page late.
set -eu
# Not a volume: podman would give it to Alertmanager's user, and hushwire could not write there.
mkdir -p /var/lib/hushwire
podman run --rm --network none --volume hushwire-launcher:/opt/hushwire localhost/hushwire install-launcher /opt/hushwire
podman pod create --name alertmanager --publish 51820:51820/udp --publish 51820:51820/tcp --publish 9093:9093
# Also mount your /etc/alertmanager/alertmanager.yml, or nobody is paged.
podman run --detach --pod alertmanager --name alertmanager-app --restart always \
  --stop-timeout 30 --volume alertmanager:/alertmanager \
  --volume hushwire-launcher:/opt/hushwire:ro --volume /var/lib/hushwire:/var/lib/hushwire:ro,z \
  --entrypoint /opt/hushwire/hushwire docker.io/prom/alertmanager exec --wait=5 -- /bin/alertmanager \
  --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager
podman run --detach --pod alertmanager --name hushwire --restart always \
  --cap-drop ALL --cap-add NET_ADMIN --device /dev/net/tun \
  --security-opt no-new-privileges --read-only --tmpfs /var/run \
  --health-cmd 'CMD /hushwire wait --timeout 2' --health-interval 30s \
  --volume /etc/hushwire:/etc/hushwire:ro --volume /var/lib/hushwire:/var/lib/hushwire:z localhost/hushwire up --sidecar
