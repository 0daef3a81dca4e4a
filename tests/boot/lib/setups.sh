# Adapts the guides' blocks to the reader's setup, as run.md and docker.md say: for `hushwire run`, a sidecar, and podman.
# shellcheck shell=bash
# shellcheck disable=SC2154,SC2034,SC2016 # step.sh and lib/ share variables; single quotes hold text for the booted machine

# member_block NAME: prints a block. With $is_in_container, the commands that talk to the tunnel run in the container.
member_block() {
  local prefix=hushwire
  ! "${is_in_container:-false}" || prefix=$(guide_block block:run-doctor)
  guide_block "$1" | sed -E "s/(^ *|&& )hushwire (wait|doctor|reload)/\1${prefix% doctor} \2/g" | for_setup
}

# host_block NAME: prints a block whose step says to run it on the host.
host_block() {
  guide_block "$1" | for_setup
}

# for_setup <COMMANDS: prints them for $has_sidecar, or for a Quadlet. A sidecar restarts with $sidecar_commands.
for_setup() {
  local restart
  if "${has_sidecar:-false}"; then
    restart=$(guide_block "${sidecar_commands:-block:sidecar-deploy}" | paste -sd ';')
    sed "s#exec alertmanager hushwire#exec hushwire /hushwire#g; s#^docker compose up [^&]*#$restart #"
  elif [[ $engine == podman ]]; then
    # The reader goes on if there is no unit to stop yet, or no flow to delete.
    restart="(set +e; $(guide_block block:quadlet-restart)) && { $(guide_block block:podman-conntrack) || true; }"
    sed "s#^docker compose up [^&]*#${restart//&/\\&} #; s/docker compose exec -T/podman exec -i/; s/docker compose exec/podman exec/g
      s/docker compose ps --quiet /podman ps --quiet --filter name=/"
  else
    cat
  fi
}
