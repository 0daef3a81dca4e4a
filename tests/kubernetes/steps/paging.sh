# Two sites page once, whether each Prometheus sends to its own site or to all members.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

first_pages() {
  each_site_is_paged_once own
  everywhere reload
}

no_repeats() {
  local pod
  for pod in "${!queried[@]}"; do until_true has_flushed "$pod"; done
  each_site_is_paged_once own
}

# Each member has two groups from each of two rounds.
has_flushed() {
  (($(at "${1%%/*}" queries "${1#*/}") >= queried[$1] + 4))
}

# Only a URL differs at first, which the guide's comparison must notice.
same_routes() {
  at west expose_receiver 31980
  at east expose_receiver 31990
  at west route_by_site 31980
  at east route_by_site 31981
  if have_same_configuration; then fail 'the comparison misses a URL'; fi
  at east route_by_site 31980
  have_same_configuration || fail 'the configurations differ'
}

# expose_receiver PORT
expose_receiver() {
  k patch service receiver --patch "spec: {type: NodePort, ports: [{port: 8080, nodePort: $1}]}"
}

# route_by_site PORT: types the guide's routes, receivers and inhibit rules. PORT is that of west's receiver. The reader's own
# route and receiver are for the alerts that the test posts.
route_by_site() {
  edit values "$(guide_block block:kubernetes-site-routes | sed "
    s|# Your own routes.*|- {matchers: [posted = yes], group_by: [alertname, site], group_wait: 0s}|
    s|# Your own receivers.*|- {name: webhook, webhook_configs: [{url: 'http://receiver:8080/cgi-bin/hook'}]}|
    s|https://.*/west|http://west.example.org:$1/cgi-bin/hook|
    s|https://.*/east|http://east.example.org:31990/cgi-bin/hook|" | for_site)"
  edit values "$(sed -n '/^alertmanager:/,$p' config/kubernetes/all-members.yaml)"
  roll_out
  load_configuration
  run <<<'am config routes' | grep 'receiver: east'
  routes_to null alertname=Watchdog
  routes_to webhook posted=yes
  routes_to "$site" alertname=Failing
}

# routes_to RECEIVER LABEL: expects that an alert of the current site with this label goes only to that receiver.
routes_to() {
  k exec "$POD-0" --container alertmanager -- amtool config routes test "--verify.receivers=$1" \
    --config.file=/etc/alertmanager/config/alertmanager.env.yaml "$2" "site=$site"
}

have_same_configuration() {
  local site sums=()
  for site in west east; do
    sums+=("$(guide block:kubernetes-same-configuration || fail 'the comparison fails')")
  done
  [[ ${sums[0]} == "${sums[1]}" ]]
}

# api_port SITE: prints the page's port, unless another site in the same cluster has it.
api_port() {
  if [[ -n ${subdomain-} || $MODE/$1 == named/east ]]; then echo 31930; else echo 31920; fi
}

# Prints the page's values with the targets for the current site.
all_members() {
  local other port
  other=$(other_site) port=$(api_port "$other")
  guide_block block:kubernetes-all-members | sed "s/east/$other/g; s/:3192/:${port%0}/g" | for_site
}

send_to_all() {
  local site
  for site in west east; do
    edit chart "service: {apiPort: $(api_port "$site")}"
    guide block:kubernetes-update-chart
    edit values "$(all_members)"
    roll_out
  done
}

all_members_page_once() {
  until_true everywhere has_alerts all 4
  at west run <<<'am alert query -o extended' | grep 'site="east"'
  at east run <<<'am alert query -o extended' | grep 'site="west"'
  each_site_is_paged_once all
}

stop_sending_to_all() {
  for site in west east; do
    until_true reaches_apis 2
    edit values 'prometheus: {prometheusSpec: {additionalAlertManagerConfigs: null}}'
    roll_out
  done
  for site in west east; do
    edit chart 'service: {apiPort: null}'
    guide block:kubernetes-update-chart
  done
  for site in west east; do until_true reaches_apis 0; done
}

# reaches_apis COUNT: succeeds if so many members of the other site answer on their node ports.
reaches_apis() {
  local target count=0
  for target in $(all_members | values_to_json | jq --raw-output '.. | .targets? | arrays[]'); do
    if k exec receiver -- wget -T 5 -qO- "http://$target/-/healthy"; then count=$((count + 1)); fi
  done
  ((count == $1))
}

# Both Prometheus servers fire one alert, and only that of west another.
same_targets() {
  for site in west east; do
    edit values 'prometheus: {prometheusSpec: {externalLabels: null}}'
    edit values 'alertmanager: {config: null}'
    edit values 'hushwire: {sameTargets: true}'
  done
  send_to_all
  for site in west east; do load_configuration; done
  have_same_configuration || fail 'the configurations differ'
  at west fire_here twins-both web twins-one web
  at east fire_here twins-both web
  for site in west east; do until_true is_firing twins-both; done
  until_true everywhere has_alerts twins 2
  paged_once twins 2
  for site in west east; do clear_site; done
}

# is_firing NAMESPACE
is_firing() {
  [[ $(query "ALERTS{namespace='$1'}") == '["1"]' ]]
}
