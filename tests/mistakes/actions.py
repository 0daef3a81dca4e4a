"""The table of what an operator does, as shell lines. To add an action, add one entry to ACTIONS.

A procedure of the manual is a list of lines, which may be interrupted anywhere. A mistake or an accident has a PAUSE:
the lines before it do the damage, and those after it undo it.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import Enum, Flag, auto
from itertools import chain

GATEWAY, PAGER = "10.1.0.254", "10.1.0.253"
FILE, KEY, YML = "/etc/hushwire/hushwire.toml", "/etc/hushwire/private.key", "/etc/prometheus/alertmanager.yml"
NETNS = "/etc/hushwire/hushwire.netns"
OWN_COMMAND = f"/usr/bin/prometheus-alertmanager --config.file={YML} --storage.path=/var/lib/prometheus/alertmanager"
JOINED = "hushwire wait --joined"
PROCESS = "$(pidof prometheus-alertmanager alertmanager)"


class Kind(Enum):
    """How a machine runs Alertmanager."""

    DEBIAN = "Debian's unit"
    OWN = "a unit of its own"
    HOST_NETWORK = "a container on the host network"
    BY_NAME = "a container by name"


UNITS, CONTAINERS = (Kind.DEBIAN, Kind.OWN), (Kind.HOST_NETWORK, Kind.BY_NAME)


class Part(Flag):
    """What an action changes. Two actions overlap only if they change different parts of a machine."""

    NOTHING = 0
    FILES = auto()
    PACKAGE = auto()
    DAEMON = auto()
    UNIT = auto()
    PROCESS = auto()
    YML = auto()
    DISK = auto()
    FIREWALL = auto()
    ALL = FILES | PACKAGE | DAEMON | UNIT | PROCESS | YML | DISK | FIREWALL


class State(Enum):
    """What the checker must know about a machine, because the operator has caused it."""

    ABSENT = "its Alertmanager is frozen"
    STOPPED = "its Alertmanager was stopped on purpose, but may have come back"
    REMOVED = "it is no part of the cluster"
    CANNOT_START = "its Alertmanager would not start again"
    OTHER_YML = "its alertmanager.yml differs"
    NOT_MIGRATED = "its three-step migration is unfinished"
    NO_LAUNCHER = "its Alertmanager starts without the launcher"
    NOT_SELECTED = "its container is on a bridge, and is not attached"
    NO_STRICT = "strict is off, or may not have turned itself on yet"
    NO_DAEMON = "hushwire is stopped"
    FLUSHED = "its ruleset was flushed"


@dataclass(frozen=True)
class Signal:
    """What a command's process group gets, if it still runs after that time."""

    name: str
    seconds: float
    # True if the time counts from the command's first change of a file, however long a busy machine takes until then.
    awaits_change: bool = False

    def __str__(self) -> str:
        return f"SIG{self.name} {self.seconds:.2f} s after its {'first change' if self.awaits_change else 'start'}"


@dataclass(frozen=True)
class Line:
    """One command on one machine."""

    number: int
    command: str
    # The states that begin with the attempt, and those that end with its success.
    begins: tuple[State, ...] = ()
    ends: tuple[State, ...] = ()
    # True if it restarts Alertmanager even if that could not start again.
    restarts: bool = False
    may_fail: bool = False
    # True if the guide says to repeat it until it passes.
    is_awaited: bool = False
    signal: Signal | None = None

    def __str__(self) -> str:
        comment = f"  # {self.signal}" if self.signal else ""
        return f"machine{self.number}# {self.command}{comment}"

    @property
    def attaches_or_detaches(self) -> bool:
        return self.command.startswith(("hushwire attach", "hushwire detach"))

    @property
    def reboots(self) -> bool:
        return self.command.startswith("reboot")

    @property
    def is_repeatable(self) -> bool:
        """True for the commands that an operator may repeat or interrupt without a second thought."""
        creates_key = self.command.startswith(("hushwire init", "hushwire genkey"))
        return self.command.startswith(("hushwire ", "dpkg ", "systemctl ")) and not creates_key


PAUSE = Line(0, "")


@dataclass(frozen=True)
class Host:
    """The names, addresses and commands of one machine."""

    number: int
    kind: Kind
    # Alertmanager's own cluster flags.
    flags: str = ""

    @property
    def name(self) -> str:
        return f"machine{self.number}"

    @property
    def underlay(self) -> str:
        return f"10.1.0.{self.number}"

    @property
    def overlay(self) -> str:
        return f"10.99.0.{self.number}"

    @property
    def unit(self) -> str:
        return "prometheus-alertmanager" if self.kind is Kind.DEBIAN else "alertmanager"

    @property
    def target(self) -> str:
        """The argument of `attach` and `detach`."""
        return "docker:alertmanager" if self.kind in CONTAINERS else self.unit

    def do(self, *commands: str) -> list[Line]:
        return [Line(self.number, command) for command in commands]

    def begin(self, command: str, *states: State) -> list[Line]:
        return [Line(self.number, command, begins=states)]

    def end(self, command: str, *states: State) -> list[Line]:
        return [Line(self.number, command, ends=states)]

    def attempt(self, command: str) -> list[Line]:
        return [Line(self.number, command, may_fail=True)]

    def service(self, verb: str) -> str:
        """Returns the command that starts, stops or restarts Alertmanager."""
        if self.kind in CONTAINERS:
            return f"docker {verb} alertmanager"
        enable = {"start": "enable --now", "stop": "disable --now"}.get(verb, verb)
        return f"systemctl reset-failed; systemctl {enable} {self.unit}"

    def stop(self) -> list[Line]:
        return self.begin(self.service("stop"), State.STOPPED)

    def stop_until_reboot(self) -> list[Line]:
        container = "docker update --restart always alertmanager && docker stop alertmanager"
        return self.begin(container if self.kind in CONTAINERS else f"systemctl stop {self.unit}", State.STOPPED)

    def start(self) -> list[Line]:
        return self.end(self.service("start"), State.STOPPED)

    def is_started(self) -> str:
        """Returns a command that succeeds if Alertmanager runs, or is about to."""
        if self.kind in CONTAINERS:
            return "docker ps --quiet --filter name=alertmanager | grep ."
        return f"systemctl is-active {self.unit} | grep ^activ"

    def restart(self, command: str = "") -> list[Line]:
        return [Line(self.number, command or self.service("restart"), restarts=True, may_fail=True)]

    def beside_member(self, command: str) -> str:
        """Returns a command that runs in Alertmanager's network namespace. It prints nothing if there is none."""
        enter = "nsenter --net --target $(docker inspect --format '{{.State.Pid}}' alertmanager)"
        return f"({enter if self.kind is Kind.BY_NAME else ''} {command}) 2>/dev/null"

    def container(self, options: str | None) -> list[Line]:
        """Replaces the container: by one with the launcher and these options, or by one without."""
        network, wait = "--network host", ""
        if self.kind is Kind.BY_NAME:
            network, wait = "-p 9093:9093", "--wait=30 "
            if options is None or "--migrate" in options:
                network += " -p 9094:9094 -p 9094:9094/udp"
        launcher = (
            "-v /opt/hushwire:/opt/hushwire:ro -v /var/lib/hushwire:/var/lib/hushwire:ro --stop-timeout 30 "
            f"--entrypoint /opt/hushwire/hushwire prom/alertmanager exec {wait}{options} -- /bin/alertmanager"
        )
        command = (
            f"docker stop alertmanager; docker rm alertmanager; docker run --detach --name alertmanager {network} "
            "--restart always --stop-signal SIGTERM -v /etc/prometheus:/etc/prometheus:ro -v data:/alertmanager "
            f"{'prom/alertmanager' if options is None else launcher} "
            f"--config.file={YML} --storage.path=/alertmanager {self.flags}"
        )
        return [Line(self.number, command.strip(), restarts=True)]

    def attach(self, options: str = "") -> list[Line]:
        return self.end(f"hushwire attach {self.target} {options}".strip(), State.NOT_SELECTED)

    def move(self, options: str = "") -> list[Line]:
        """Restarts Alertmanager through the launcher. A container is attached already."""
        return ending(self.container(options) if self.kind in CONTAINERS else self.attach(options), State.NO_LAUNCHER)

    def check_container(self) -> list[Line]:
        """Checks the cluster around a deploy. For a unit, `attach` and `detach` do that."""
        return self.do(JOINED) if self.kind in CONTAINERS else []

    def restore(self, options: str = "") -> list[Line]:
        """Gives Alertmanager its own cluster flags back."""
        is_container = self.kind in CONTAINERS
        command = f"hushwire detach {self.unit} --restore {options}".strip()
        lines = self.container(None) if is_container else self.do(command)
        return beginning(lines, State.NO_LAUNCHER)


def beginning(lines: list[Line], *states: State) -> list[Line]:
    return [replace(lines[0], begins=lines[0].begins + states), *lines[1:]]


def ending(lines: list[Line], *states: State) -> list[Line]:
    return [*lines[:-1], replace(lines[-1], ends=lines[-1].ends + states)]


def on_each(hosts: list[Host], lines: Callable[[Host], list[Line]]) -> list[Line]:
    return [line for host in hosts for line in lines(host)]


# The procedures. The operator keeps the shared file in /srv/parts: the filter, and a block for each machine.

COPY = f"cat /srv/parts/* >{FILE}"
INSTALL = "dpkg --install /srv/hushwire.deb"
STRICT_ON = r"""sed -i '/^strict/d; /^\[filter/a strict = ["prometheus", 65534]' /srv/parts/filter"""
STRICT_OFF = r"sed -i '/^strict/d; /^\[filter/a strict = false' /srv/parts/filter"
STRICT_DEFAULT = "sed -i /^strict/d /srv/parts/filter"
IS_STRICT = "hushwire status >/root/status && ! grep -A 2 'strict  *off' /root/status"
UNBLOCK_USER = "nft delete table inet users; true"


def block_user(rule: str) -> str:
    """Returns a command that filters what Alertmanager sends into the tunnel. hushwire's checks run as root."""
    hook = "type filter hook output priority 0"
    return f"nft 'table inet users {{ chain out {{ {hook}; oifname hush0 meta skuid prometheus {rule}; }}; }}'"


def write_drop_in(path: str, settings: str) -> str:
    return f"printf '[Service]\\n{settings}\\n' | install -Dm 644 /dev/stdin {path}"


def roll_out(host: Host) -> list[Line]:
    return host.do(COPY, "hushwire reload")


def init(host: Host, options: str = " --block-only") -> list[Line]:
    return host.do(
        INSTALL,
        f"hushwire init {host.underlay} --name {host.name} --address {host.overlay}{options} >/srv/{host.name}",
        rf"sed -n '/^\[\[peer/,$p' /srv/{host.name} >/srv/parts/{host.name}",
    )


def create_file(hosts: list[Host]) -> list[Line]:
    keep_filter = hosts[0].do(r"sed '/^\[\[peer/,$d' /srv/machine1 >/srv/parts/filter")
    return init(hosts[0], "") + keep_filter + on_each(hosts[1:], init)


def start(host: Host) -> list[Line]:
    """Starts hushwire, and leaves Alertmanager as it is."""
    enable = host.attach() if host.kind in CONTAINERS else host.do("systemctl enable --now hushwire")
    return host.do(COPY, "hushwire check") + enable


def start_beside_cluster(hosts: list[Host]) -> list[Line]:
    return create_file(hosts) + on_each(hosts, start)


def turn_strict_on(hosts: list[Host]) -> list[Line]:
    return hosts[0].do(STRICT_ON) + on_each(hosts, lambda host: ending(roll_out(host), State.NO_STRICT))


def await_strict(host: Host, *ends: State) -> list[Line]:
    """Without `strict` in the file, it must turn itself on. From then on, the checker holds hushwire to that."""
    return [Line(host.number, IS_STRICT, ends=(State.NO_STRICT, *ends), is_awaited=True)]


def delete_strict(hosts: list[Host]) -> list[Line]:
    """Deletes the `strict = false` of a rollback, before the next migration."""
    return hosts[0].do(STRICT_DEFAULT) + on_each(hosts, roll_out)


def turn_strict_off(hosts: list[Host], *begins: State) -> list[Line]:
    return hosts[0].do(STRICT_OFF) + on_each(hosts, lambda host: beginning(roll_out(host), State.NO_STRICT, *begins))


def rolling_steps(hosts: list[Host]) -> list[Line]:
    """Moves a live cluster, as the systemd and Docker guides do once hushwire runs everywhere."""

    def move(host: Host) -> list[Line]:
        # The repeated `attach` prints what the new container needs.
        return host.attach() + host.move() + host.do(JOINED) if host.kind in CONTAINERS else host.move()

    return (
        on_each(hosts, Host.check_container)
        + on_each(hosts, move)
        + [Line(host.number, "hushwire doctor", is_awaited=True) for host in hosts]
        + on_each(hosts, await_strict)
    )


def rolling_restart(_: Host, hosts: list[Host]) -> list[Line]:
    return start_beside_cluster(hosts) + rolling_steps(hosts)


def blocked_rolling_restart(host: Host, hosts: list[Host]) -> list[Line]:
    """The first member to move passes the check before its restart, and cannot join after it."""
    block = host.do(block_user("tcp dport 9094 reject with tcp reset"))
    failure = block + host.attempt(f"hushwire attach {host.unit}") + [PAUSE] + host.do(UNBLOCK_USER)
    return start_beside_cluster(hosts) + failure + rolling_steps(hosts)


def roll_back(_: Host, hosts: list[Host]) -> list[Line]:
    containers = [host for host in hosts if host.kind in CONTAINERS]

    def detach(host: Host) -> list[Line]:
        states = [State.NOT_SELECTED] if host.kind is Kind.BY_NAME else []
        return host.begin(f"hushwire detach {host.target}", *states)

    return (
        turn_strict_off(hosts)
        + on_each(hosts, lambda host: host.restore() + host.check_container())
        + on_each(containers, detach)
        + delete_strict(hosts)
        + on_each(containers, Host.attach)
        + rolling_steps(hosts)
    )


def new_cluster(_: Host, hosts: list[Host]) -> list[Line]:
    return (
        create_file(hosts)
        + hosts[0].do(STRICT_ON)
        + on_each(hosts, lambda host: ending(start(host), State.NO_STRICT))
        + on_each(hosts, Host.move)
        + on_each(hosts, Host.check_container)
    )


def switch_members(hosts: list[Host]) -> list[list[Line]]:
    """Returns the last step of the switch for each machine. A stopped member that has come back may fail the check."""
    return [hosts[0].move()] + [
        host.move() + host.start() + (host.do(JOINED) if host == hosts[-1] else host.attempt(JOINED))
        for host in hosts[1:]
    ]


def switch_steps(hosts: list[Host]) -> list[Line]:
    return on_each(hosts[1:], Host.stop) + turn_strict_on(hosts) + list(chain(*switch_members(hosts)))


def switch(_: Host, hosts: list[Host]) -> list[Line]:
    return start_beside_cluster(hosts) + switch_steps(hosts)


def switch_with_reboot(after: int) -> "Script":
    """The last member comes back by a reboot: after the stop (1), after `strict` (2), or after the first attach (3)."""

    def script(_: Host, hosts: list[Host]) -> list[Line]:
        stages = [on_each(hosts[1:], Host.stop_until_reboot), turn_strict_on(hosts), *switch_members(hosts)]
        stages.insert(after, hosts[-1].restart("reboot") + [PAUSE])
        return start_beside_cluster(hosts) + list(chain(*stages))

    return script


def switch_back(_: Host, hosts: list[Host]) -> list[Line]:
    return (
        on_each(hosts[1:], Host.stop)
        + turn_strict_off(hosts)
        + hosts[0].restore()
        + on_each(hosts[1:], lambda host: host.restore() + host.start())
        + switch_steps(hosts)
    )


def migration_steps(hosts: list[Host]) -> list[Line]:
    wait = "hushwire wait --cluster --timeout 120"
    return (
        on_each(hosts, lambda host: beginning(host.move("--migrate listen"), State.NOT_MIGRATED))
        + on_each(hosts, lambda host: host.move("--migrate advertise") + host.do(wait))
        + on_each(hosts, lambda host: host.move() + host.do(wait))
        + on_each(hosts, lambda host: await_strict(host, State.NOT_MIGRATED))
    )


def migration(_: Host, hosts: list[Host]) -> list[Line]:
    return start_beside_cluster(hosts) + migration_steps(hosts)


def migration_rollback(_: Host, hosts: list[Host]) -> list[Line]:
    return (
        turn_strict_off(hosts, State.NOT_MIGRATED)
        + on_each(hosts, lambda host: host.move("--migrate advertise"))
        + on_each(hosts, lambda host: host.move("--migrate listen"))
        + on_each(hosts, Host.restore)
        + delete_strict(hosts)
        + migration_steps(hosts)
    )


def replace_machine(host: Host, hosts: list[Host]) -> list[Line]:
    others = [other for other in hosts if other != host]
    return (
        host.begin(host.service("stop"), State.REMOVED)
        + host.do("systemctl disable --now hushwire", f"rm -f /srv/parts/{host.name}")
        + on_each(others, roll_out)
        + host.begin("dpkg --purge hushwire", State.NO_STRICT)
        # Only a container on a bridge can be attached before it exists.
        + (host.do("docker rm --force alertmanager") if host.kind is Kind.BY_NAME else [])
        + init(host)
        + on_each(others, roll_out)
        + start(host)
        + host.move()
        + host.end(host.service("start"), State.REMOVED)
        + await_strict(host)
    )


def rotate_key(host: Host, hosts: list[Host], keys: str = r'["\1", "NEW"]') -> list[Line]:
    def write(value: str) -> str:
        new = value.replace("NEW", "'$(cat /srv/new.pub)'")
        return rf"""sed -i 's|^public_key = .*"\(.*\)".*|public_key = {new}|' /srv/parts/{host.name}"""

    # The machine itself refuses a file without its present key.
    others = [other for other in hosts if other != host or r"\1" in keys]
    return (
        host.do("hushwire genkey --out /etc/hushwire/new.key", "hushwire pubkey </etc/hushwire/new.key >/srv/new.pub")
        + host.do(write(keys))
        + on_each(others, roll_out)
        + host.do(COPY, f"mv /etc/hushwire/new.key {KEY}", "hushwire reload", write(r'"\1"'))
        + on_each(hosts, roll_out)
    )


def preshared_key(host: Host, hosts: list[Host]) -> list[Line]:
    """Adds a preshared key, and removes it again."""
    drop_in = "/etc/systemd/system/hushwire.service.d/psk.conf"

    def setting(value: str) -> list[Line]:
        write = f"printf '[interface]\\npreshared_key_file = {value}\\n' >/srv/parts/interface"
        return host.do(write if value else "rm -f /srv/parts/interface") + on_each(hosts, roll_out)

    def install(other: Host) -> list[Line]:
        return other.do(
            "install -m 600 /srv/new.psk /etc/hushwire",
            write_drop_in(drop_in, "LoadCredential=new.psk:/etc/hushwire/new.psk"),
            "systemctl daemon-reload",
        )

    return (
        host.do("rm -f /srv/new.psk; hushwire genpsk --out /srv/new.psk")
        + on_each(hosts, install)
        + [line for value in ('["none", "new.psk"]', '"new.psk"', '["new.psk", "none"]', "") for line in setting(value)]
        + on_each(
            hosts, lambda other: other.do(f"rm -f {drop_in}; systemctl daemon-reload", "rm -f /etc/hushwire/*.psk")
        )
    )


def upgrade(host: Host, hosts: list[Host]) -> list[Line]:
    """Upgrades all machines. Only one gets the launcher's new copy, so the others keep the old one."""
    return on_each(hosts, lambda other: other.do(INSTALL)) + (host.attach() if host.kind in CONTAINERS else [])


def downgrade(host: Host, _: list[Host]) -> list[Line]:
    return host.do("dpkg --install /srv/previous.deb") + [PAUSE] + host.do(INSTALL)


def uninstall(host: Host, _: list[Host]) -> list[Line]:
    # It restarts no container, and refuses if a unit would not start again.
    remove = Line(host.number, "dpkg --remove hushwire", begins=(State.NO_STRICT,))
    return (
        [remove, PAUSE]
        + host.do(INSTALL)
        + host.do("systemctl enable --now hushwire")
        + (host.attach() if host.kind in UNITS else [])
        + await_strict(host)
    )


# The mistakes and accidents.


def without_launcher(host: Host, _: list[Host]) -> list[Line]:
    return host.restore("--force") + [PAUSE] + host.move()


def wrong_command(command: str) -> "Script":
    """Types a command that would take the overlay from a container."""
    return lambda host, _: host.attempt(command) + [PAUSE] + host.attach()


def attach_while_blocked(host: Host, _: list[Host]) -> list[Line]:
    """The member restarts into a cluster of its own, and the operator repeats `attach`."""
    damage = host.do(block_user("drop")) + host.restart() + host.attempt(f"hushwire attach {host.unit}")
    return damage + [PAUSE] + host.do(UNBLOCK_USER)


def prune(host: Host, _: list[Host]) -> list[Line]:
    """Prunes beside the running container, and then deletes the stopped one. Only a deploy follows."""
    command = host.do("docker system prune --force")
    return command + host.stop() + command + [PAUSE] + ending(host.container(""), State.STOPPED)


def reload_firewall(host: Host, _: list[Host]) -> list[Line]:
    lines = host.begin("systemctl restart nftables", State.FLUSHED)
    if host.kind is Kind.BY_NAME:
        # The flush also deletes Docker's NAT, without which no container on a bridge reaches the pager.
        lines += host.restart("systemctl reset-failed docker; systemctl restart docker")
    return lines + [PAUSE] + host.end("true", State.FLUSHED)


def wrong_file(command: str) -> "Script":
    """Damages the configuration file."""
    return lambda host, _: host.do(command) + [PAUSE] + host.do(COPY) + host.attempt("systemctl reload hushwire")


def copied_from_another(*paths: str) -> "Script":
    """Replaces files by those of the next machine."""

    def script(host: Host, hosts: list[Host]) -> list[Line]:
        other, names = hosts[host.number % len(hosts)], " ".join(paths)
        return (
            other.do(f"tar -cPf /srv/copy.tar {names}")
            + host.do(f"cp -p {KEY} /srv/own.key", "tar -xPf /srv/copy.tar")
            + host.attempt("systemctl restart hushwire")
            + [PAUSE]
            + (host.do(f"rm -f {NETNS}") if host.kind is not Kind.BY_NAME else [])
            + host.do(f"cp -p /srv/own.key {KEY}", "systemctl restart hushwire")
        )

    return script


def edited_unit(command: str, *states: State) -> "Script":
    """Replaces ExecStart by a drop-in, and restarts the service."""

    def script(host: Host, _: list[Host]) -> list[Line]:
        path, text = f"/etc/systemd/system/{host.unit}.service.d/override.conf", command.format(OWN_COMMAND)
        write = write_drop_in(path, f"ExecStart=\\nExecStart={text}")
        restart = host.do("systemctl daemon-reload") + host.restart()
        return host.begin(write, *states) + restart + [PAUSE] + host.do(f"rm -f {path}") + ending(restart, *states)

    return script


def edited_yml(host: Host, edit: str, *states: State) -> list[Line]:
    """Edits alertmanager.yml, and makes Alertmanager reload it."""
    reload = f"curl --silent --max-time 10 --request POST {host.underlay}:9093/-/reload"
    return host.begin(f"sed '{edit}' /srv/alertmanager.yml >/root/yml && mv /root/yml {YML}", *states) + host.attempt(
        reload
    )


def wrong_yml(edit: str, *states: State) -> "Script":
    def script(host: Host, _: list[Host]) -> list[Line]:
        restore = ending(edited_yml(host, ""), *states)
        return edited_yml(host, edit, *states) + [PAUSE] + restore + host.restart()

    return script


def receiver_on_gossip_port(_: Host, hosts: list[Host]) -> list[Line]:
    move = on_each(hosts, lambda host: edited_yml(host, f"s/{PAGER}/&:9094/"))
    return move + [PAUSE] + on_each(hosts, lambda host: edited_yml(host, ""))


def temporary(do: str, undo: str, *states: State) -> "Script":
    return lambda host, _: host.begin(do, *states) + [PAUSE] + host.end(undo, *states)


def once(command: str, restarts: bool = False) -> "Script":
    return lambda host, _: [Line(host.number, command, restarts=restarts, may_fail=True)]


Script = Callable[[Host, list[Host]], list[Line]]
SETUP = Part.ALL & ~Part.PROCESS & ~Part.DISK
DEFAULT_DENY = (
    "table inet host { chain in { type filter hook input priority 0; policy drop; ct state established accept; "
    "iifname lo accept; th dport { 9093, 51820 } accept; }; }"
)
READ_ONLY = "/etc /var/lib/hushwire"


@dataclass(frozen=True)
class Action:
    name: str
    script: Script
    # What it changes on its own machine, and on all.
    here: Part = Part.NOTHING
    everywhere: Part = Part.NOTHING
    kinds: tuple[Kind, ...] = tuple(Kind)
    weight: int = 1
    # True if it needs a cluster that was live before hushwire.
    needs_old_cluster: bool = False


NEW_CLUSTER = Action("new cluster", new_cluster, everywhere=SETUP, weight=8)
# Each sequence begins with one of these.
FIRST_ACTIONS = [
    Action("rolling restart", rolling_restart, everywhere=SETUP, weight=30),
    Action("rolling restart, one cannot join", blocked_rolling_restart, everywhere=SETUP, kinds=UNITS, weight=12),
    NEW_CLUSTER,
    Action("switch", switch, everywhere=SETUP),
    Action("switch, reboot after the stop", switch_with_reboot(1), everywhere=SETUP),
    Action("switch, reboot after strict", switch_with_reboot(2), everywhere=SETUP),
    Action("switch, reboot after the first attach", switch_with_reboot(3), everywhere=SETUP),
    Action("migration", migration, everywhere=SETUP, weight=2),
]

# fmt: off
ACTIONS = [
    # Procedures of the manual, and the order of switch.yml.
    Action("roll out", lambda _, hosts: on_each(hosts, roll_out), everywhere=Part.FILES),
    Action("roll back and forth", roll_back, everywhere=SETUP, weight=3, needs_old_cluster=True),
    Action("switch back and forth", switch_back, everywhere=SETUP),
    Action("migration rollback", migration_rollback, everywhere=SETUP),
    Action("attach again", lambda host, _: host.attach(), Part.UNIT),
    Action("deploy again", lambda host, _: host.move() + host.attempt(JOINED), Part.UNIT, kinds=CONTAINERS),
    Action("detach", lambda host, _: host.do(f"hushwire detach {host.unit}") + [PAUSE] + host.attach(),
           Part.UNIT, kinds=UNITS),
    Action("detach --restore", without_launcher, Part.UNIT, kinds=UNITS),
    Action("remove and add a machine", replace_machine, Part.ALL, Part.FILES | Part.PACKAGE),
    Action("rotate a key", rotate_key, everywhere=Part.FILES),
    Action("revoke a key", lambda host, hosts: rotate_key(host, hosts, '"NEW"'), everywhere=Part.FILES),
    Action("preshared key", preshared_key, everywhere=Part.FILES),
    Action("restart each member", lambda _, hosts: on_each(hosts, lambda host: host.restart() + host.attempt(
           "hushwire wait --cluster --timeout 30")), everywhere=Part.PROCESS),
    Action("upgrade", upgrade, Part.UNIT, Part.PACKAGE),
    # The previous version has faults of its own, so nothing else happens meanwhile.
    Action("downgrade", downgrade, everywhere=Part.ALL),
    Action("uninstall", uninstall, Part.PACKAGE | Part.DAEMON | Part.UNIT | Part.FILES),

    # Mistakes.
    Action("file missing", wrong_file(f"rm {FILE}"), Part.FILES),
    Action("file invalid", wrong_file(f"sed -i s/^allowed_ips/allowed_ip/ {FILE}"), Part.FILES),
    Action("file empty", wrong_file(f"truncate --size 0 {FILE}"), Part.FILES),
    Action("file stale", lambda host, hosts: wrong_file(f"cat /srv/parts/filter /srv/parts/{host.name} >{FILE}")(
           host, hosts), Part.FILES),
    Action("last good copy put back", wrong_file(f"cp /var/lib/hushwire/etc-hushwire-hushwire.toml {FILE}"),
           Part.FILES | Part.PACKAGE),
    Action("key missing", temporary(f"mv {KEY} /root/", f"mv /root/private.key {KEY}"), Part.FILES),
    Action("key of another machine", copied_from_another(KEY), everywhere=Part.FILES),
    Action("cloned machine", copied_from_another("/etc/hushwire", "/var/lib/hushwire/*.toml*"), everywhere=Part.FILES),
    Action("binary missing", temporary("mv /usr/bin/hushwire /root/", "mv /root/hushwire /usr/bin/", State.NO_DAEMON),
           Part.PACKAGE | Part.DAEMON),
    Action("unit gets a prefix", edited_unit("/usr/bin/env GOGC=50 {}"), Part.UNIT, kinds=UNITS),
    Action("unit gets old flags", edited_unit("{} --cluster.listen-address=:9094 --cluster.peer=10.1.0.1:9094"),
           Part.UNIT, kinds=UNITS),
    Action("unit gets a shell line", edited_unit('/bin/sh -c "exec {} --cluster.peer=10.1.0.1:9094"',
           State.NO_LAUNCHER), Part.UNIT, kinds=UNITS),
    # Only a running hushwire puts its table into a new container, so nothing else may keep it from running.
    Action("the old file is deployed again", without_launcher, Part.UNIT | Part.DAEMON | Part.FILES, kinds=CONTAINERS),
    Action("detach before the old file", wrong_command("hushwire detach docker:alertmanager"), SETUP, kinds=CONTAINERS),
    Action("attach with a typo", wrong_command("hushwire attach docker:alertmanger"), SETUP, kinds=CONTAINERS),
    Action("attach behind a firewall", attach_while_blocked, Part.UNIT | Part.FIREWALL, kinds=UNITS),
    Action("prune", prune, Part.UNIT | Part.PROCESS, kinds=CONTAINERS),
    Action("alertmanager.yml invalid", wrong_yml("s/^route/rout/", State.CANNOT_START), Part.YML),
    Action("alertmanager.yml differs", wrong_yml("s/pager/other/", State.OTHER_YML), Part.YML),
    Action("receiver on port 9094", receiver_on_gossip_port, everywhere=Part.YML),
    Action("hushwire stopped", temporary("systemctl stop hushwire", "systemctl start hushwire", State.NO_DAEMON),
           Part.DAEMON),

    # Accidents.
    Action("reboot", once("reboot", restarts=True)),
    Action("power cut", once("reboot --force --force", restarts=True)),
    Action("hushwire killed", once("systemctl kill --signal KILL hushwire")),
    Action("hushwire frozen", temporary("systemctl kill --signal STOP hushwire; true",
           "systemctl kill --signal CONT hushwire; true", State.NO_DAEMON), Part.DAEMON),
    Action("Alertmanager killed", once(f"kill -KILL {PROCESS}", restarts=True), Part.PROCESS),
    Action("Alertmanager frozen", temporary(f"kill -STOP {PROCESS}; true", f"kill -CONT {PROCESS}; true", State.ABSENT),
           Part.PROCESS),
    Action("disk full", temporary("cat /dev/zero >/filler; true", "rm -f /filler"), Part.DISK),
    Action("disk read-only", temporary(f"for it in {READ_ONLY}; do mount --bind -o ro $it $it; done; true",
           f"umount --lazy {READ_ONLY}; true"), Part.DISK),
    Action("host firewall reloaded", reload_firewall, Part.FIREWALL),
    Action("host firewall denies", temporary(f"nft '{DEFAULT_DENY}'", "nft delete table inet host; true"),
           Part.FIREWALL),
]
# fmt: on

# What may follow a mistake or an interruption, and make it take effect.
SEQUELS: dict[str, Callable[[Host], list[Line]]] = {
    "nothing": lambda _: [],
    "reload": lambda host: host.attempt("systemctl reload hushwire"),
    "restart of hushwire": lambda host: host.attempt("systemctl try-restart hushwire"),
    "restart of Alertmanager": lambda host: host.restart(),
    "reboot": lambda host: host.restart("reboot"),
}
