# An image with hushwire as a single static binary, and its licences. `scripts/image.sh` builds it.
#
# A container needs NET_ADMIN, /dev/net/tun, and the configuration and the key in /etc/hushwire. With podman or a read-only
# root, add a tmpfs at /var/run. With a volume at /var/lib/hushwire, hushwire keeps the last good configuration. Examples
# are in config/pod.
FROM scratch
COPY hushwire copyright /
ENTRYPOINT ["/hushwire"]
CMD ["up"]
# The container is healthy while the overlay is up. Each check costs the engine more CPU time than many seconds of gossip.
HEALTHCHECK --interval=30s --timeout=5s --start-period=10s --retries=3 CMD ["/hushwire", "wait", "--timeout", "2"]
