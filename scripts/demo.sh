#!/usr/bin/env bash
# Runs three machines with stock Alertmanagers and hushwire on this computer: a silence from the first reaches the
# others at once, and captures show that it is encrypted on the wire.
#
# Needs Linux and Rust. It builds as its caller, and uses sudo to install missing packages and to run. A machine is a
# network and a mount namespace. The run writes only to one temporary directory, and removes everything at the end, also
# after an error.
set -euo pipefail
# This comes first, because the bash of macOS cannot read the rest.
[[ $(uname) == Linux ]] || { echo 'The demo needs Linux. README.md shows how to run it in Docker.' >&2; exit 1; }
# shellcheck source=scripts/lib/owner.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib/owner.sh"

readonly GOSSIP='disk 7 of db3 is out until Friday 18:00 - a spare is ordered'
readonly PROGRAMS='ip:iproute2 mount:mount unshare:util-linux nsenter:util-linux setpriv:util-linux
  tcpdump:tcpdump curl:curl cc:build-essential'

main() {
  cd "$(dirname "${BASH_SOURCE[0]}")/.."
  . scripts/lib/common.sh
  colours
  # This is how the script calls itself through sudo.
  [[ ${1-} != --run ]] || { run "${@:2}"; return; }
  (($# == 0)) || { echo 'usage: scripts/demo.sh' >&2; exit 2; }
  picture
  check_prerequisites
  build
  local arguments=("$(target_directory)/debug/hushwire" "$alertmanager")
  ((EUID == 0)) || exec sudo env PATH="$PATH" NO_COLOR="${NO_COLOR-}" scripts/demo.sh --run "${arguments[@]}"
  run "${arguments[@]}"
}

# run HUSHWIRE ALERTMANAGER: the part that needs root.
run() {
  alertmanager=$2
  forget_proxy
  work=$(mktemp --directory)
  trap clean_up EXIT
  trap 'exit 130' INT TERM
  hushwire=$work/hushwire
  install "$1" "$hushwire"

  make_machines
  make_configuration
  start_tunnels
  start_alertmanagers
  gossip
  compare_captures
  wait_until_ready
  show_status
  finished=yes
}

picture() {
  cat <<'EOF'

  hushwire: Alertmanager gossip, encrypted between machines

      machine1             machine2             machine3
    Alertmanager         Alertmanager         Alertmanager
     10.99.0.1            10.99.0.2            10.99.0.3      overlay
       hush0                hush0                hush0
         |                    |                    |          (encrypted)
     192.0.2.1            192.0.2.2            192.0.2.3      underlay
         +--------------------+--------------------+
EOF
}

check_prerequisites() {
  local as_root=()
  echo
  as_builder bash -c '. scripts/lib/common.sh && need_rust'
  [[ -c /dev/net/tun ]] || fail '/dev/net/tun is missing: run "modprobe tun", or start this container with --privileged'
  # Only Debian's family has the longer name.
  alertmanager=alertmanager
  command -v alertmanager >/dev/null || ! command -v prometheus-alertmanager apt-get >/dev/null ||
    alertmanager=prometheus-alertmanager
  programs $PROGRAMS "$alertmanager:prometheus-alertmanager"
  if ((EUID != 0)); then
    use_sudo 'run the demo, which creates namespaces and TUN devices' ||
      lacks 'The demo needs root, for namespaces and TUN devices. Run it in a terminal, as a user who may use sudo, or as root.'
    as_root=(sudo)
  fi
  "${as_root[@]}" unshare --net --mount true || fail 'cannot create namespaces: start this container with --privileged'
}

# Optimising the program would take longer than the rest of the demo. There are no examples, but with --examples, cargo
# gives the dependencies the same features as for tests. So `cargo test` reuses this build.
build() {
  step 'Building: cargo build'
  local start=$SECONDS
  as_builder cargo build --locked --bins --examples
  say "after $((SECONDS - start)) s"
}

# Each machine is held open by one process. `in_machine N COMMAND...` runs a command in machine N.
make_machines() {
  step 'Three machines on one switch'
  local number
  hold 0
  in_machine 0 ip link add br0 type bridge
  in_machine 0 ip link set br0 up
  for number in 1 2 3; do
    hold "$number"
    in_machine 0 ip link add "port$number" type veth peer name eth0 netns "${holder[number]}"
    in_machine 0 ip link set "port$number" master br0 up
    in_machine "$number" ip addr add "192.0.2.$number/24" dev eth0
    in_machine "$number" ip link set eth0 up
  done
  say 'network namespaces without a connection to the outside'
}

hold() {
  mkfifo "$work/held$1"
  start "machine$1" unshare --net --mount --propagation private sh -c \
    'mount -t tmpfs machine /run && ip link set lo up && echo held >"$0" && exec sleep 600' \
    "$work/held$1"
  holder[$1]=$!
  local line=
  read -r -t 30 line <>"$work/held$1" || true
  [[ $line == held ]] || fail 'cannot make a namespace: run this as root'
}

in_machine() {
  local target=${holder[$1]}
  shift
  nsenter --target "$target" --net --mount -- "$@"
}

make_configuration() {
  step 'Keys, and one file for all machines'
  local number block_only=
  for number in 1 2 3; do
    mkdir "$work/machine$number"
    "$hushwire" init "192.0.2.$number" --name "machine$number" --address "10.99.0.$number" \
      --config "$work/machine$number/hushwire.toml" \
      $block_only >>"$work/hushwire.toml" 2>"$work/init.log"
    # The file has only one [filter] section.
    block_only=--block-only
  done
  for number in 1 2 3; do cp "$work/hushwire.toml" "$work/machine$number/"; done
  command_line 'hushwire init 192.0.2.1 --name machine1 --address 10.99.0.1'
  awk '/^\[\[peer\]\]/ { blocks++ } blocks < 2' "$work/hushwire.toml" | quote
  say 'the file has three such blocks; private keys stay on their machines'
}

start_tunnels() {
  step 'Three tunnels'
  local number begin
  begin=$EPOCHREALTIME
  for number in 1 2 3; do
    start "tunnel$number" nsenter --target "${holder[number]}" --net --mount -- \
      env STATE_DIRECTORY=/run/state "$hushwire" up --config "$work/machine$number/hushwire.toml"
    tunnels+=("$!")
  done
  command_line 'hushwire up'
  for number in 1 2 3; do
    wait_for 30 "machine$number has no session with the other two" \
      in_machine "$number" "$hushwire" wait --config "$work/machine$number/hushwire.toml" \
      --peers 2 --timeout 1
  done
  say "each has a session with the other two after $(milliseconds "$begin") ms"
}

start_alertmanagers() {
  step 'Three stock Alertmanagers'
  command_line "hushwire exec -- $alertmanager --config.file=alertmanager.yml"
  local number
  printf 'route: {receiver: nobody}\nreceivers: [{name: nobody}]\n' >"$work/alertmanager.yml"
  for number in 1 2 3; do
    start "alertmanager$number" nsenter --target "${holder[number]}" --net --mount -- \
      "$hushwire" exec --config "$work/machine$number/hushwire.toml" --state-directory /run/state -- \
      "$alertmanager" --config.file="$work/alertmanager.yml" \
      --storage.path="$work/data$number" --web.listen-address=127.0.0.1:9093
  done
  for number in 1 2 3; do
    wait_for 60 "machine$number's Alertmanager does not see three members" sees_three "$number"
  done
  grep '^hushwire:' "$work/alertmanager1.log" | fold --spaces --width=76 | quote
  say 'each sees all three members'
}

sees_three() {
  local status
  status=$(api "$1" status) && (($(grep --only-matching '"address":"10.99' <<<"$status" | wc -l) == 3))
}

api() {
  local number=$1 path=$2
  shift 2
  in_machine "$number" curl --silent --fail --max-time 5 "$@" "http://127.0.0.1:9093/api/v2/$path"
}

gossip() {
  step 'A silence from machine1'
  say "\"$GOSSIP\""
  # memberlist sends news of new members four times, 200 ms apart, and compresses packets that also contain such news.
  sleep 2
  capture overlay hush0
  capture underlay eth0
  local number begin
  for number in 2 3; do
    start "arrival$number" nsenter --target "${holder[number]}" --net --mount -- \
      bash -c "$(declare -f watch_for); watch_for \"\$1\" >\"\$2\"" - "$GOSSIP" "$work/arrival$number"
    watcher[number]=$!
  done
  begin=$EPOCHREALTIME
  api 1 silences --output "$work/silence" --header 'Content-Type: application/json' --data @- <<EOF
{"matchers": [{"name": "instance", "value": "db3", "isRegex": false}], "createdBy": "demo",
 "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z", "comment": "$GOSSIP"}
EOF
  for number in 2 3; do
    wait "${watcher[number]}" || fail "the silence did not reach machine$number within 30 s"
    say "machine$number has it after $(milliseconds "$begin" "$(<"$work/arrival$number")") ms"
  done
  say "(Alertmanager sends gossip only every 200 ms)"
  wait_for 30 'the capture of hush0 does not contain the silence' \
    grep --quiet --text --fixed-strings "$GOSSIP" "$work/overlay.pcap"
  # Wait for the repeats: Alertmanager sends each message about four times.
  sleep 0.5
}

# Runs inside a machine: polls its Alertmanager, and prints the time when the text arrives.
watch_for() {
  local end=$((SECONDS + 30)) answer
  while ((SECONDS < end)); do
    exec {socket}<>/dev/tcp/127.0.0.1/9093
    printf 'GET /api/v2/silences HTTP/1.0\r\n\r\n' >&"$socket"
    answer=$(cat <&"$socket")
    exec {socket}>&-
    if [[ $answer == *"$1"* ]]; then
      echo "$EPOCHREALTIME"
      return
    fi
  done
  return 1
}

capture() {
  start "$1" nsenter --target "${holder[1]}" --net --mount -- \
    tcpdump -i "$2" -w "$work/$1.pcap" -U --immediate-mode -Z root ip
  capturer[$2]=$!
  wait_for 30 "tcpdump does not listen on $2" grep --quiet 'listening on' "$work/$1.log"
}

compare_captures() {
  step 'The same gossip inside the tunnel and on the wire'
  local interface
  for interface in hush0 eth0; do
    kill "${capturer[$interface]}"
    wait "${capturer[$interface]}" || true
  done
  local seen at
  # Find the first packet with the text. tcpdump prints a line with the time before each packet.
  read -r at seen < <(packets overlay -A | awk -v text="$GOSSIP" '
    /^[0-9]+\.[0-9]+ IP/ { number++; time = $1 } index($0, text) { print time, number; exit }')
  say "hush0 on machine1, gossip for a peer:"
  packets overlay -X | block "$seen" | around_the_text | quote
  say "eth0 on machine1, the same packet on the wire:"
  seen=$(packets underlay | awk -v at="$at" '$1 >= at && $3 ~ /^192\.0\.2\.1\./ && /UDP/ { print NR; exit }')
  packets underlay -X | block "${seen:-1}" | sed -n '3,10p' | quote
  local inside outside sent
  inside=$(grep --only-matching --text --fixed-strings "$GOSSIP" "$work/overlay.pcap" | wc -l)
  outside=$(grep --only-matching --text --fixed-strings "$GOSSIP" "$work/underlay.pcap" | wc -l || true)
  sent=$(packets underlay | wc -l)
  say "packets with the text of the silence: ${bold}$inside through hush0, $outside of $sent through eth0$plain"
  ((inside > 0 && outside == 0)) || fail 'the gossip can be read on the wire'
}

packets() {
  tcpdump -n -tt -r "$work/$1.pcap" "${@:2}" 2>/dev/null
}

# Prints the hexadecimal lines with the text, and three lines above. Text starts at column 51, with 16 characters a line
# and dots for spaces.
around_the_text() {
  awk -v text="${GOSSIP// /.}" '
    { line[NR] = $0; readable = readable substr($0, 51) }
    END {
      first = int((index(readable, text) - 1) / 16) + 1
      for (i = first - 3; i < first + 5; i++) print line[i]
    }'
}

# block N: prints the hexadecimal lines of packet N from the output of tcpdump -X.
block() {
  awk -v want="$1" '/^[0-9]+\.[0-9]+ IP/ { number++; next } number == want { sub(/^\t/, ""); print }'
}

wait_until_ready() {
  step 'The cluster is ready'
  local number
  for number in 1 2 3; do
    wait_for 60 "machine$number's cluster is not ready" is_ready "$number"
  done
  say "cluster status \"ready\" on all three (Alertmanager always takes 10 s)"
  local left
  left=$(in_machine 1 curl --silent http://127.0.0.1:9093/metrics |
    awk '$1 == "alertmanager_cluster_peers_left_total" { print $2 }')
  say "lost members: ${left:-none}"
}

is_ready() {
  api "$1" status | grep --quiet '"status":"ready"'
}

show_status() {
  step 'machine1'
  command_line 'hushwire status'
  in_machine 1 "$hushwire" status --config "$work/machine1/hushwire.toml" | quote
}

# Helper functions.

declare -a holder=() watcher=()
declare -A capturer=()
started=()
tunnels=()
work=
finished=

colours() {
  bold= faint= green= red= plain=
  if [[ -t 1 && -z ${NO_COLOR-} ]]; then
    bold=$'\e[1m' faint=$'\e[2m' green=$'\e[32m' red=$'\e[31m' plain=$'\e[0m'
  fi
}

step() { printf '\n%s> %s%s\n' "$bold" "$1" "$plain"; }
say() { printf '  %s\n' "$1"; }
command_line() { printf '  %s$ %s%s\n' "$bold" "$1" "$plain"; }
quote() { sed "s/^/    $faint/; s/\$/$plain/"; }

fail() {
  printf '\n%sFailed: %s%s\n' "$red" "$1" "$plain" >&2
  exit 1
}

# start NAME COMMAND...: starts a process that dies with this script, and logs its output. $! is its process id.
start() {
  local name=$1
  shift
  setpriv --pdeathsig KILL -- "$@" >"$work/$name.log" 2>&1 &
  started+=("$!")
}

# wait_for SECONDS ERROR COMMAND...: repeats a command until it succeeds.
wait_for() {
  local end=$((SECONDS + $1)) complaint=$2
  shift 2
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "$complaint"
    sleep 0.05
  done
}

# milliseconds FROM [TO]: prints the time between two moments; TO is now by default.
milliseconds() {
  local from=${1/[.,]/} to=${2:-$EPOCHREALTIME}
  echo $(((${to/[.,]/} - from) / 1000))
}

clean_up() {
  local code=$? log
  trap - EXIT
  if [[ -z $finished ]]; then
    for log in "$work"/*.log; do
      [[ -s $log ]] || continue
      printf '%s--- %s%s\n' "$bold" "$(basename "$log")" "$plain"
      tail -n 8 "$log" | cut -c 1-200
    done >&2
  fi
  # With SIGTERM, the tunnels remove their interfaces.
  ((${#tunnels[@]} == 0)) || kill -TERM "${tunnels[@]}" 2>/dev/null || true
  ((${#tunnels[@]} == 0)) || wait "${tunnels[@]}" 2>/dev/null || true
  # Kill the other processes by their ids. Each namespace disappears with its last process.
  ((${#started[@]} == 0)) || kill -KILL "${started[@]}" 2>/dev/null || true
  wait 2>/dev/null || true
  rm -r "$work"
  [[ -n $finished ]] || exit "$((code == 0 ? 1 : code))"
  printf '\n%sProcesses, namespaces and files are removed.%s\n' "$faint" "$plain"
  printf '%s%sDone: three Alertmanagers gossiped, and nothing was readable on the wire.%s\n' \
    "$bold" "$green" "$plain"
}

main "$@"
