# The stock Alertmanager image, started through `hushwire exec`. hushwire runs on the host, and puts its interface into
# the container: /etc/hushwire/hushwire.netns says docker:PROJECT/alertmanager. README.md has the steps.
services:
  alertmanager:
    image: prom/alertmanager
    restart: unless-stopped
    # Alertmanager saves its silences at a clean stop, which can take more than the default of 10 s.
    stop_grace_period: 30s
    ports: ["9093:9093"]
    # At a boot, Docker tells hushwire of this container only after it has started all others.
    entrypoint: [/opt/hushwire/hushwire, exec, --wait=30, --, /bin/alertmanager]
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
