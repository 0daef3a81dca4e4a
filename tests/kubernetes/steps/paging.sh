# Two sites page once, whether each Prometheus sends to its own site or to all members.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

first_pages() {
  paged_once own
  note_delays own
  everywhere reload
}

no_repeats() {
  local pod
  for pod in "${!queried[@]}"; do until_true has_flushed "$pod"; done
  paged_once own
}

has_flushed() {
  (($(at "${1%%/*}" queries "${1#*/}") >= queried[$1] + 2))
}

send_to_all() {
  local port targets
  for site in west east; do
    read -r port targets < <(guide_block block:kubernetes-all-members | sed -n "s/^$site: {apiPort: \(.*\), targets:\(.*\)}/\1\2/p")
    [[ $MODE == own ]] || targets=${targets//????.example.org/$node_address}
    edit chart "service: {apiPort: $port}"
    edit values "$(sed "s/targets: \[]/targets: $targets/" config/kubernetes/all-members.yaml)"
    guide block:kubernetes-update-chart-of-sites "$(port_option)"
    roll_out
  done
  fire all
}

all_members_page_once() {
  until_true everywhere has_all_alerts
  until_true all_are_paged all
  # The last of four members waits for three peer timeouts.
  sleep "$(pages all | jq '[(map(.time) | max) + 50 - now, 0] | max')"
  paged_once all
  note_delays all
}

has_all_alerts() {
  api "$1" api/v2/alerts | jq --exit-status 'map(select(.labels.namespace // "" | startswith("all-"))) | length == 4'
}
