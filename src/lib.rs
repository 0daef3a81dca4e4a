//! hushwire gives each Prometheus Alertmanager a private overlay address to its peers.
//!
//! ```text
//!                      ┌────────── parent ──────────┐   keeps the overlay as declared;
//!   hushwire.toml ────>│ interface, firewall        │   CAP_NET_ADMIN, no key, no packet
//!                      └──────┬──────────────┬──────┘
//!                        sockets, TUN     its [[peer]], watchdog
//!                      ┌──────▼──────────────┴──────┐
//!   Alertmanager ─TUN─>│ packets  <──>  tunnel      │─UDP─> peers
//!                      └────────── worker ──────────┘   keys and packets; no capability
//! ```
//!
//! # Map
//!
//! A module imports only those below it; tests/architecture.rs checks that.
//!
//! - `main.rs`, [`cli`]: arguments, commands, their output and exit codes
//! - [`doctor`]: active checks of the host, the peers and Alertmanager
//! - [`process`]: the parent; the worker with its underlay (endpoints, DNS, TCP fallback); the resolver; hushwire's own unit
//! - [`alertmanager`]: launches it on the overlay, installs the launcher in its unit, and observes it
//! - [`container`]: Docker's network driver, and the client of the engine API
//! - [`overlay`]: reconciles interface, routes and firewall with the configuration
//! - [`control`]: the control socket and the Prometheus endpoint
//! - [`health`]: the typed state and its public views, diagnoses and outage history, as plain data
//! - [`packets`]: the packet loop
//! - [`config`]: parses the TOML file into a `Config`, or reports every error with its position
//! - [`tunnel`]: the WireGuard protocol as pure state, with failover, resend, probes and the leave message
//! - [`cause`]: the table of reasons for failed gossip, with the label, rank, message and fix of each
//! - [`sys`]: system calls, netlink, files, the log and the sandbox; all `unsafe` code
//! - [`net`]: packet formats and offloads
//! - [`text`]: line wrapping, shell quoting and timestamps
//!
//! The library exists for the binary and its tests. The public items of versions 0.3 to 0.6 keep compiling, though the
//! enums that 0.4 added may gain variants; `compat/` keeps the old paths. Everything new is `pub(crate)`. A public type that
//! cannot grow is a view of a private one: see `health/state.rs` and `tunnel/symptom.rs`.
//!
//! # Where a change goes
//!
//! Paths are relative to the folder of this file.
//!
//! | Commands and the log | file |
//! |---|---|
//! | a command's options and help text | `cli/mod.rs` |
//! | the same for `exec`, `attach`, `detach` and `init-site`, and any new command or option | `cli/additions.rs` |
//! | what a command such as `init`, `check`, `status` or `wait` does and prints, and the timeout of `wait` | `cli/commands/NAME.rs` |
//! | the same for `genkey`, `pubkey` and `genpsk` | `cli/commands/keys.rs` |
//! | the same for `attach` and `detach` | `cli/commands/attach.rs` |
//! | the same for `exec` and `install-launcher` | `cli/commands/exec.rs` |
//! | the mode of a new key file | `cli/commands/keyfile.rs` |
//! | the hint for a mistyped command | `cli/mistyped.rs` |
//! | the matrix of `status` | `cli/render/matrix.rs` |
//! | the time window of `doctor --at` | `cli/commands/outages.rs` |
//! | the text of its report | `cli/render/outages.rs` |
//! | a new field of `status --json` | `cli/commands/status.rs` |
//! | the existing fields, in the public `Status` | `health/status.rs` |
//! | the values of those fields | `process/worker/report.rs` |
//! | the conditions of `wait --cluster`, and the time to settle | `alertmanager/convergence/mod.rs` |
//! | its comparison of silences and notifications | `alertmanager/convergence/replication.rs` |
//! | whether a member has settled, and has its alerts again | `alertmanager/convergence/warmup.rs` |
//! | the numbers of exit codes, the log level, and the format of log lines | `main.rs` |
//! | writing the log without blocking | `sys/log.rs` |
//! | the time formats of `--at` | `text/time.rs` |
//! | line wrapping | `text/wrap.rs` |
//!
//! | Configuration | file |
//! |---|---|
//! | a new key or a default outside `[[peer]]`, such as that of a port or of `resend` | `config/parser.rs` |
//! | the types of the parsed configuration | `config/mod.rs` |
//! | a key of `[[peer]]`, or a check across blocks | `config/blocks.rs` |
//! | the syntax of `endpoint`, and how many there may be | `config/endpoint.rs` |
//! | the syntax and limits of values: names, addresses, `allow` rules, and durations such as `resend` | `config/values.rs` |
//! | the values of `strict` | `config/strict.rs` |
//! | the largest `network`, and the one that hushwire suggests | `config/network.rs` |
//! | the values of `netns` | `config/netns.rs` |
//! | the values of `preshared_key_file` | `config/preshared.rs` |
//! | the keys of a Kubernetes site's `hushwire-site.toml` | `config/site.rs` |
//! | where key files are | `config/keyfile.rs` |
//! | reading the file and the keys: the size limit, and the check of a key file's mode | `config/loader.rs` |
//! | the layout of errors, and how many are shown | `config/error.rs` |
//! | hints for invalid TOML | `config/syntax.rs` |
//! | unknown keys and sections, and the types of values, such as true and false | `config/section.rs` |
//! | tolerating what editors and web pages add, such as curly quotes | `config/text.rs` |
//! | the last good copy | `process/parent/state_dir/last_known_good.rs` |
//! | when `up` uses that copy | `process/parent/config_source.rs` |
//! | keeping removed machines out of that copy | `config/revoked.rs` |
//! | noticing a file that was changed and not reloaded | `doctor/drift.rs` |
//! | `up --watch` | `process/parent/watch.rs` |
//! | the commented example | `../config/hushwire.toml` |
//!
//! | Alertmanager | file |
//! |---|---|
//! | a flag that the launcher adds by default, such as a cluster timer | `alertmanager/launch/timers.rs` |
//! | which flags it replaces, also in a migration | `alertmanager/flags.rs` |
//! | the addresses that it passes, and the `.member` file that has them | `alertmanager/membership.rs` |
//! | which overlay address a member gets, IPv4 or IPv6 | `config/gossip_addresses.rs` |
//! | how it waits, runs alone, passes flags, forwards signals and restarts | `alertmanager/launch/launcher.rs` |
//! | its trial start before a restart | `alertmanager/launch/rehearsal.rs` |
//! | how it finds Alertmanager behind a prefix or wrapper | `alertmanager/command.rs` |
//! | what counts as a wrapper, and which flags it may set itself | `alertmanager/launch/wrapper.rs` |
//! | when `exec --migrate` refuses a step, and how long it asks the members | `alertmanager/launch/migration_guard.rs` |
//! | the restart by `attach`, its wait for the API, noticing a crash loop, and its rollback | `alertmanager/install/attach.rs` |
//! | its wait for the peers to join | `alertmanager/install/verify.rs` |
//! | reading Alertmanager's unit | `alertmanager/systemd/mod.rs` |
//! | an attached unit's record | `alertmanager/systemd/record.rs` |
//! | an attached unit's drop-in | `alertmanager/systemd/generator.sh` |
//! | an attached unit's start, also without the binary | `alertmanager/systemd/launch.sh` |
//! | when Debian's unit gets flags without `attach` | `alertmanager/install/debian.rs` |
//! | detecting a live cluster, of which `init`, `check` and `attach` warn | `alertmanager/live_cluster.rs` |
//! | what an uninstall refuses or restarts | `alertmanager/install/uninstall.rs` |
//! | `alertmanager-flags --remove-from` | `alertmanager/install/edit.rs` |
//! | requests to Alertmanager's API, and their timeouts | `alertmanager/observe/api.rs` |
//! | finding the address of that API | `alertmanager/observe/observed.rs` |
//! | the HTTP client and its size limits, also for Docker | `sys/http.rs` |
//! | requests to Alertmanager's gossip port | `alertmanager/memberlist/mod.rs` |
//! | finding its process | `alertmanager/observe/discover.rs` |
//! | finding its sockets | `alertmanager/observe/sockets.rs` |
//! | the leave message after its crash | `tunnel/leave.rs` |
//! | noticing that exit | `process/parent/alertmanager_exit.rs` |
//! | how long its first join waits for a dead peer | `tunnel/join_deadline.rs` |
//! | the same while hushwire is stopped | `overlay/firewall/fast_start.rs` |
//! | the format of gossip messages | `net/memberlist/mod.rs` |
//!
//! | Tunnel and underlay | file |
//! |---|---|
//! | keepalives, handshake retries, rekeying, and the timeouts for a silent or down peer | `tunnel/timers.rs` |
//! | failover and failback between endpoints, and when TCP replaces UDP | `tunnel/path.rs` |
//! | noticing a step of the clock, as after a suspend | `tunnel/clock.rs` |
//! | the TCP fallback: dialing, connect timeout, limits per source address | `process/worker/underlay/tcp/mod.rs` |
//! | the TCP fallback: the longest delays between attempts (backoff) | `process/worker/underlay/tcp/backoff.rs` |
//! | the TCP fallback: the first handshake of a connection, and its timeout | `packets/tcp/transport.rs` |
//! | the TCP fallback: open connections, and their limit per peer | `packets/tcp/connections.rs` |
//! | the TCP fallback: framing, read timeout and queue | `packets/tcp/framed.rs` |
//! | when and how often DNS names are resolved again (backoff) | `process/worker/underlay/dns.rs` |
//! | one lookup, by `getent` | `process/resolver/mod.rs` |
//! | one lookup by our own DNS client, as in the image, and its timeout | `process/resolver/dns.rs` |
//! | the automatic MTU | `process/worker/underlay/mod.rs` |
//! | source port rotation behind NAT | `process/worker/underlay/source_port.rs` |
//! | the buffer of lost gossip | `tunnel/resend.rs` |
//! | keeping it across a restart | `process/worker/handover.rs` |
//! | handling of one peer's messages, and its queue before a session | `tunnel/peer.rs` |
//! | handshakes and encryption, with boringtun | `tunnel/sessions.rs` |
//! | the types of keys, and their base64 and hex forms | `tunnel/keys.rs` |
//! | a peer's two keys during a rotation | `tunnel/keyring.rs` |
//! | cookies under load | `tunnel/handshake_limiter.rs` |
//! | a reason for dropped packets | `tunnel/drops.rs` |
//! | the packet loop | `packets/mod.rs` |
//! | the queue of large packets: its limits, and congestion signals | `packets/bulk.rs` |
//! | what wakes the worker's main thread at rest | `packets/idle.rs` |
//! | offload: segmentation | `net/offload/segment.rs` |
//! | offload: coalescing | `net/offload/coalesce.rs` |
//! | UDP socket options and buffer sizes | `sys/udp.rs` |
//! | TCP socket options and the listen backlog | `sys/tcp.rs` |
//! | opening, reading and writing the TUN device | `sys/tun.rs` |
//!
//! | Host and processes | file |
//! |---|---|
//! | firewall: the table, its hooks, and what stays off other interfaces | `overlay/firewall/mod.rs` |
//! | firewall: what `[filter]` allows through the tunnel | `overlay/firewall/allowed.rs` |
//! | firewall: the rules of `strict` | `overlay/firewall/strict.rs` |
//! | firewall: which Unix users `strict` applies to | `alertmanager/strict.rs` |
//! | looking up users and groups, and the timeouts of that | `sys/accounts.rs` |
//! | firewall: other outgoing gossip | `overlay/firewall/egress.rs` |
//! | firewall: installing and removing the table without the daemon | `overlay/firewall/tables.rs` |
//! | firewall: what it blocks at boot | `cli/commands/firewall.rs` |
//! | firewall: noticing that another program has flushed it | `process/parent/firewall_watch.rs` |
//! | the interface's settings (queue length, sysctls), addresses and routes, and their repair | `overlay/interface.rs` |
//! | creating and moving the interface, and the order of repairs | `overlay/reconciler.rs` |
//! | the routing rule that precedes other VPNs | `overlay/routing/policy_rules.rs` |
//! | the bypass of IPsec policies | `overlay/routing/ipsec.rs` |
//! | the list of removed machines' addresses | `process/parent/state_dir/removed.rs` |
//! | blocking them, and `network`, outside the tunnel | `process/parent/blocked_prefixes.rs` |
//! | the sandbox: dropping capabilities | `sys/sandbox.rs` |
//! | the sandbox: system calls | `sys/sandbox/seccomp.rs` |
//! | the sandbox: Landlock rules for files | `sys/sandbox/files.rs` |
//! | the sandbox: the resolver's hidden files and allowed sockets | `cli/commands/resolve.rs` |
//! | the parent's capabilities, reloads and stop, and how often it compares the overlay | `process/parent/mod.rs` |
//! | the events that wake the parent, such as a changed route | `process/parent/events.rs` |
//! | conflicts with other programs' routes, and the interval of checks at rest | `process/parent/conflicts.rs` |
//! | a worker's start timeout and restart rate | `process/parent/startup.rs` |
//! | spawning a worker, and its stop timeout | `process/parent/child.rs` |
//! | replacing an unresponsive worker | `process/parent/active.rs` |
//! | opening the UDP, metrics and control sockets, and the warnings for a port in use | `process/parent/sockets.rs` |
//! | the same for the ports of the TCP fallback | `process/parent/tcp_ports.rs` |
//! | messages between parent and worker | `process/channel.rs` |
//! | messages to systemd: readiness, status, watchdog | `process/parent/service.rs` |
//! | the errors with which `up` exits, and their exit codes | `process/error.rs` |
//! | the errors of interface, routes and firewall | `overlay/error.rs` |
//! | the advice in a system container, such as LXC | `sys/platform.rs` |
//! | a bare device, which has no file, and which `wg` configures | `process/bare.rs` |
//!
//! | Containers | file |
//! |---|---|
//! | what the network driver responds to Docker | `container/driver/handler/mod.rs` |
//! | the driver's socket, and the size limit of a request | `container/driver/server.rs` |
//! | the driver's response while hushwire cannot start | `container/driver/refuse.rs` |
//! | listing and removing the driver's networks, and starting containers that failed without it | `container/driver/client.rs` |
//! | requests to the engine API and their timeout, to find the container of `netns` | `container/engine/mod.rs` |
//! | how often the engine is polled for a stopped container | `container/engine/events.rs` |
//! | a sidecar that notices the exit of its namespace's container | `process/orphaned_netns.rs` |
//!
//! | Control socket | file |
//! |---|---|
//! | its directory | `control/uapi/directory.rs` |
//! | its file and mode | `control/uapi/file.rs` |
//! | parsing a request | `control/uapi/request/mod.rs` |
//! | the replies that `wg` reads | `control/uapi/reply.rs` |
//! | the effect of `wg set` | `process/worker/settings.rs` |
//! | the server's deadlines and size limits | `control/uapi/socket.rs` |
//! | the number of clients, also of the other servers | `control/listener.rs` |
//! | how long `status`, `wait` and `reload` wait for the daemon's response, and their errors | `control/uapi/client.rs` |
//!
//! | Diagnosis | file |
//! |---|---|
//! | a metric | `control/metrics/families.rs` |
//! | the HTTP server and its health endpoints | `control/metrics/mod.rs` |
//! | a cause of failure, with the message and fix that `status` and `doctor` print | `cause.rs` |
//! | the kinds of warnings in `status`, and the texts about an Alertmanager outside the overlay | `health/warning.rs` |
//! | noticing an Alertmanager outside the overlay | `process/parent/exposure.rs` |
//! | the log lines about peers: up, down or unknown | `process/worker/monitor.rs` |
//! | the log lines about the overlay: up, down or corrected | `process/parent/managed_overlay.rs` |
//! | the evidence by which a peer counts as down | `tunnel/health.rs` |
//! | which machine is blamed | `health/correlate.rs` |
//! | the inbound probe for a host firewall | `tunnel/probe/ingress.rs` |
//! | sending the outbound one | `packets/egress_probe.rs` |
//! | the verdict of both probes | `tunnel/probe/mod.rs` |
//! | how many unanswered connections indicate a firewall | `tunnel/probe/syn_tracker.rs` |
//! | what the outage log records | `health/outages/log.rs` |
//! | its file, and the size limit | `health/outages/log_file.rs` |
//! | joining the logs of all machines, for `doctor --at` | `health/outages/report.rs` |
//! | querying all machines: timeouts and relays | `process/worker/query.rs` |
//! | what a machine reports to such a query | `health/wire.rs` |
//! | which queries it responds to or forwards | `tunnel/query/mod.rs` |
//!
//! | `doctor` | file |
//! |---|---|
//! | **the wording of a failed check (✗)**; the files below decide on it, and add details | `cause.rs` |
//! | which checks run, and their order | `doctor/mod.rs` |
//! | a check's result, and its existing fields in `--json` | `doctor/finding.rs` |
//! | the report's layout, and a new field of `--json` | `cli/commands/doctor.rs` |
//! | the wait for a tunnel or Alertmanager that is starting | `doctor/settle.rs` |
//! | the checks of this machine: its files and clock | `doctor/host.rs` |
//! | reading kernel drop counters; the advice is in the table of causes | `doctor/kernel.rs` |
//! | ports in use | `doctor/conflicts.rs` |
//! | the verdict on a peer: loss, packet size, and a connection to its gossip port | `doctor/peers.rs` |
//! | the number, size and timeout of pings | `doctor/ping.rs` |
//! | a peer's endpoints: resolving them and connecting to them | `doctor/endpoints.rs` |
//! | the likely cause of its silence | `doctor/likely.rs` |
//! | Alertmanager's port, flags and member list | `doctor/alertmanager.rs` |
//! | a member that is missing, stale or unknown | `doctor/missing_members.rs` |
//! | a member outside the overlay | `doctor/stray.rs` |
//! | routes, receivers and labels that page twice | `doctor/paging.rs` |
//! | the notes on default cluster timers, and on push/pull traffic | `doctor/timers.rs` |
//! | round trips that exceed the probe timeout | `doctor/latency.rs` |
//! | the advice for ufw, firewalld and nftables | `doctor/host_firewall.rs` |
//! | telling a redirect of the gossip port from a firewall | `doctor/redirect.rs` |
//! | the advice for a pod, also in a service mesh | `doctor/pod.rs` |
//! | further gossip ports, such as Grafana's | `doctor/other_ports.rs` |
//!
//! | Deployment | file |
//! |---|---|
//! | hushwire's unit and its hardening | `../config/systemd/hushwire.service` |
//! | its root hooks before a start and after a stop | `process/unit/hooks.rs` |
//! | the files that its sandbox hides, of which `check` warns | `process/unit/sandbox.rs` |
//! | the unit that installs the firewall at boot | `../config/systemd/hushwire-firewall.service` |
//! | the unit that starts failed containers | `../config/systemd/hushwire-containers.service` |
//! | the socket of Docker's driver | `../config/systemd/hushwire-docker.socket` |
//! | the drop-in for Debian's Alertmanager | `../config/systemd/prometheus-alertmanager.service.d/zz-hushwire.conf` |
//! | kernel settings | `../config/systemd/sysctl.conf` |
//! | the system user | `../config/systemd/sysusers.conf` |
//! | `postinst`, `prerm` and `postrm`, for deb and rpm | `../config/debian/` |
//! | the decisions that they ask the binary for | `cli/commands/package.rs` |
//! | installed files, and the tarball's installer | `../scripts/install.sh` |
//! | package metadata | `../scripts/package.sh` |
//! | the static build, and the image | `../scripts/image.sh` |
//! | the image's entrypoint, health check and contents | `../config/docker/Dockerfile` |
//! | the files of a release | `../scripts/release.sh` |
//! | signing and pushing them | `../scripts/publish.sh` |
//! | a Prometheus alert; copy the file to `../config/kubernetes/chart/files/` | `../config/prometheus/alerts.yml` |
//! | the Grafana dashboard; copy it there too | `../config/prometheus/dashboard.json` |
//! | a value of the chart, which runs no sidecar itself | `../config/kubernetes/chart/values.yaml` |
//! | the chart's schema | `../config/kubernetes/chart/values.schema.json` |
//! | the chart's Services | `../config/kubernetes/chart/templates/services.yaml` |
//! | its ConfigMap, with `hushwire-site.toml` | `../config/kubernetes/chart/templates/configmap.yaml` |
//! | its `hushwire.toml` | `../config/kubernetes/chart/templates/_helpers.tpl` |
//! | its NetworkPolicy | `../config/kubernetes/chart/templates/networkpolicy.yaml` |
//! | its PodMonitor, alerts and dashboard | `../config/kubernetes/chart/templates/monitoring.yaml` |
//! | what `helm install` prints | `../config/kubernetes/chart/templates/NOTES.txt` |
//! | the pod of `helm test` | `../config/kubernetes/chart/templates/test.yaml` |
//! | what that test checks | `../config/kubernetes/chart/files/test.sh` |
//! | a pod's settings (resources, probes, privileges), with kube-prometheus-stack | `../config/kubernetes/kube-prometheus-stack.yaml` |
//! | the same with the Prometheus operator | `../config/kubernetes/prometheus-operator.yaml` |
//! | the same for the `alertmanager` chart | `../config/kubernetes/alertmanager-chart.yaml` |
//! | the same for a plain StatefulSet | `../config/pod/kubernetes/alertmanager.yaml` |
//! | Compose on the host network, with hushwire on the host | `../config/docker/launcher.yml` |
//! | Compose with the driver | `../config/docker/network-driver.yml` |
//! | Compose with a sidecar, both on the host network | `../config/pod/compose.yml` |
//! | Compose with a sidecar in Alertmanager's namespace | `../config/pod/alertmanager-owns.yml` |
//! | podman: hushwire's Quadlet unit, beside Alertmanager's and the pod's | `../config/pod/podman/hushwire.container` |
//! | podman without Quadlet | `../config/pod/podman/pod.sh` |
//! | Ansible: the order of steps, and the keys | `../config/ansible/roles/hushwire/tasks/main.yml` |
//! | Ansible: installing the package | `../config/ansible/roles/hushwire/tasks/install.yml` |
//! | Ansible: checking and writing the file | `../config/ansible/roles/hushwire/tasks/configure.yml` |
//! | Ansible: waiting for the tunnels, and choosing the first member | `../config/ansible/roles/hushwire/tasks/prepare.yml` |
//! | Ansible: the switch of a live cluster | `../config/ansible/roles/hushwire/tasks/switch.yml` |
//! | Ansible: attaching a member, and waiting for its join | `../config/ansible/roles/hushwire/tasks/attach.yml` |
//! | Ansible: observing and moving a service or container | `../config/ansible/roles/hushwire/library/hushwire_member.py` |
//! | Ansible: the role's variables | `../config/ansible/roles/hushwire/defaults/main.yml` |
//! | Ansible: the generated configuration | `../config/ansible/roles/hushwire/templates/hushwire.toml.j2` |
//! | Ansible: the playbook | `../config/ansible/playbook.yml` |
//! | the firewalld zone | `../config/firewalld/hushwire.xml` |
//! | the manual page of the commands | `../config/man/hushwire.8` |
//! | the manual page of the file | `../config/man/hushwire.toml.5` |
//! | the guides | `../config/README.md` |
//! | the tests | `../tests/README.md` |
//! | a measure of the benchmark | `../tests/bench/tunnels/measures.rs` |
//! | the demo | `../scripts/demo.sh` |
//! | what CI runs | `../scripts/test.sh` |
//!
//! # A gossip datagram from Alertmanager to Alertmanager
//!
//! 1. `packets/mod.rs`, `read`: reads the packet from the TUN, and its headers
//! 2. `packets/mod.rs`, `seal_or_queue`: lets it overtake large packets that wait
//! 3. `tunnel/device.rs`, `handle_queued`: finds the peer by the destination; `watch_gossip` informs the probes and the leave
//! 4. `net/offload/segment.rs`, `next`: finishes the checksum, or cuts a large packet
//! 5. `tunnel/peer.rs`, `send`: keeps gossip until the peer acknowledges it
//! 6. `tunnel/sessions.rs`, `seal`: encrypts it
//! 7. `packets/mod.rs`, `send`: sends the datagram to the peer
//! 8. `packets/mod.rs`, `receive`: the peer's loop receives it
//! 9. `tunnel/device.rs`, `handle_burst`: finds the session by its index
//! 10. `tunnel/sessions.rs`, `open`: decrypts it
//! 11. `packets/mod.rs`, `write`: writes the packet to the TUN
//!
//! # The start of an Alertmanager, and its crash
//!
//! 1. `alertmanager/systemd/launch.sh` for an attached unit, or a container's entrypoint, runs `hushwire exec`
//! 2. `alertmanager/membership.rs`, `find`: reads the addresses that the parent has published
//! 3. `alertmanager/flags.rs`, `with_addresses`: replaces Alertmanager's address flags
//! 4. `alertmanager/launch/timers.rs`, `missing`: adds the cluster timers that the operator has not set
//! 5. `alertmanager/launch/launcher.rs`, `run`: execs Alertmanager; without the overlay, runs it alone until that is up
//! 6. `process/parent/active.rs`, `poll_alertmanager`: sees the new listener, updates `strict`, and tells the worker
//! 7. `tunnel/join_deadline.rs`, `reset`: ends the join to an unreachable peer early
//! 8. `process/parent/alertmanager_exit.rs`, `update`: after a crash, sees that the gossip port has closed
//! 9. `tunnel/leave.rs`, `leaves`: builds the leave message for each peer
//!
//! # A reload
//!
//! 1. `cli/commands/reload.rs`, `run`: checks the file, and asks the running hushwire
//! 2. `process/worker/mod.rs`, `handle_control`: passes the request on to the parent
//! 3. `process/parent/mod.rs`, `reload`: reads the file, and starts a worker with it
//! 4. `process/worker/mod.rs`, `start`: reads the keys, and finds its `[[peer]]` block
//! 5. `process/parent/mod.rs`, `activate`: switches to the new configuration, or rolls back
//! 6. `process/parent/sockets.rs`, `open`: keeps the sockets, or opens others
//! 7. `overlay/reconciler.rs`, `apply`: changes interface, routes and firewall where they differ
//! 8. `process/parent/mod.rs`, `drain`: stops the old worker, which responds to the client
//! 9. `process/parent/active.rs`, `hand_over`: gives the new worker its sockets
//!
//! A first start, a crash and an upgrade take the same path from step 3 or 4 on.
//!
//! # A query to the other machines
//!
//! 1. `process/worker/monitor.rs`, `query_cluster`: a client wants to know what all machines see
//! 2. `tunnel/query/mod.rs`, `request`: sends each peer a request through the tunnel
//! 3. `tunnel/query/mod.rs`, `receive`: the peer takes it out of the tunnel
//! 4. `process/worker/monitor.rs`, `respond`: responds with what it sees
//! 5. `process/worker/query.rs`, `collect`: asks a silent machine through a peer that reaches it
//! 6. `process/worker/mod.rs`, `reply_later`: sends the client the responses of half a second at most
//!
//! # A container restart, with the network driver
//!
//! 1. `container/driver/server.rs`, `serve`: Docker says that the container has exited
//! 2. `container/driver/handler/mod.rs`, `respond`: decides what that means
//! 3. `process/worker/servers.rs`, `handle_docker`: asks the parent
//! 4. `process/parent/managed_overlay.rs`, `set_container`: no namespace needs the interface now
//! 5. `overlay/reconciler.rs`, `apply`: removes it
//! 6. Docker says that the container starts: again steps 1 to 5, and `apply` creates the interface in its namespace
//! 7. `packets/mod.rs`, `set_tun`: packets pass, in the sessions that were there

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the documentation is for contributors, who build it with --document-private-items"
)]

pub mod alertmanager;
pub mod cause;
pub mod cli;
mod compat;
pub mod config;
pub mod container;
pub mod control;
pub mod doctor;
pub mod health;
pub mod net;
pub mod overlay;
pub mod packets;
pub mod process;
pub mod sys;
pub mod text;
pub mod tunnel;

pub use compat::*;
