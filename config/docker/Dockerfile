# An image with hushwire as a single static binary, and its licences. `scripts/image.sh` builds it.
#
# A container needs NET_ADMIN, /dev/net/tun, and the configuration and the key in /etc/hushwire. With podman or a read-only
# root, add a tmpfs at /var/run. With a volume at /var/lib/hushwire, hushwire keeps the last good configuration. Examples
# are in config/pod.
FROM scratch
COPY hushwire copyright /
ENTRYPOINT ["/hushwire"]
CMD ["up"]
# The container is healthy while the overlay is up. Docker's first check comes after one interval, which delays an Alertmanager
# that waits for `service_healthy`. The examples do not wait, and save CPU time with a longer interval.
HEALTHCHECK --interval=5s --timeout=5s --start-period=10s --retries=3 CMD ["/hushwire", "wait", "--timeout", "2"]
