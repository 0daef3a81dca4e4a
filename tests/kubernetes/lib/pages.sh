# Fires alerts, and counts the pages at the receivers.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# A pod needs the namespace's service account, which is created a moment later.
start_receiver() {
  until_true k apply --filename "$ROOT/tests/kubernetes/receiver.yaml"
}

# post ALERT HOST: sends an alert from the receiver's pod.
post() {
  k exec receiver -- wget -T 5 -qO- --header 'Content-Type: application/json' \
    --post-data "[{\"labels\": {\"alertname\": \"$1\", \"posted\": \"yes\"}}]" "http://$2:9093/api/v2/alerts"
}

post_to_pod() {
  post "$2" "$(k get "$1" --output 'jsonpath={.status.podIP}')"
}

# fire ROUND: at each site, one alert has the same labels as at the other, and one has labels of its own.
fire() {
  local site
  for site in west east; do fire_here "$1-same" web "$1-different" "dns-$site"; done
}

# fire_here [NAMESPACE POD]...: lets the Prometheus of the current site fire alerts with these labels.
fire_here() {
  k rollout status deployment/prometheus --timeout "${TIMEOUT}s"
  printf 'failing{namespace="%s",pod="%s"} 1\n' "$@" | k exec --stdin receiver -- tee -a /alertmanager/metrics
}

# query EXPRESSION: prints the values from the Prometheus of the current site.
query() {
  k exec receiver -- wget -qO- "http://prometheus-operated:9090/api/v1/query?query=$1" | jq --compact-output '[.data.result[].value[1]]'
}

# Prints each alert that was notified at west and east, or else at the current site. Beside its labels, it has the site that it
# is `from`, the site that it went `to`, and the seconds `after` its start.
notified() {
  local name sites=(west east)
  [[ $site == west || $site == east ]] || sites=("$site")
  for name in "${sites[@]}"; do
    at "$name" k exec receiver -- sh -c 'cat /alertmanager/notifications 2>/dev/null || true' | sed "s/^{/{\"to\": \"$name\", /"
  done | jq --slurp 'map(. as {$time, $to} | .body.alerts[] | .labels + {$time, $to,
    from: .generatorURL | split("/")[2], after: ($time - (.startsAt[:19] + "Z" | fromdate))})'
}

# is_notified ALERT [SITE]
is_notified() {
  notified | jq --exit-status "any(.alertname == \"$1\"${2:+ and .from == \"$2\"})"
}

# has_sent_page POD TIME: succeeds once the receiver has got a page from this pod after that time.
has_sent_page() {
  k exec receiver -- cat /alertmanager/notifications |
    jq --slurp --exit-status "any(.time > $2 and (.body.externalURL | startswith(\"http://$1:\")))"
}

# pages ROUND: prints the pages of the alerts whose namespace, or else name, begins with ROUND and a hyphen.
pages() {
  notified | jq "map(select(.namespace // .alertname | startswith(\"$1-\")))"
}

# are_paged ROUND COUNT
are_paged() {
  pages "$1" | jq --exit-status "map([.site, .namespace]) | unique | debug | length == $2"
}

# paged_once ROUND COUNT: expects one page for each of so many alerts, even after the last member has had its turn.
paged_once() {
  until_true are_paged "$@"
  # The last of four members waits for three peer timeouts.
  sleep "$(pages "$1" | jq '[(map(.time) | max) + 50 - now, 0] | max')"
  pages "$1" | jq --exit-status "debug | length == $2" || fail 'a page was repeated'
  note "$(pages "$1" | jq --raw-output 'group_by(.to) | map("\(length) at \(.[0].to) after \(map(.after) | max) s") |
    "pages: " + join(", ")')"
}

# each_site_is_paged_once ROUND: judges the alerts of `fire`.
each_site_is_paged_once() {
  paged_once "$1" 4
  pages "$1" | jq --exit-status 'all(.to == .from)' || fail "a page went to the other site's receiver"
}

# A member queries the notification log when it has waited for its turn.
queries() {
  metric "$1" alertmanager_nflog_queries_total
}

# A reload flushes each group again, as group_interval would after five minutes.
reload() {
  queried["$site/$1"]=$(queries "$1")
  k exec "$1" --container alertmanager -- wget -qO- --post-data '' http://127.0.0.1:9093/-/reload
}

# has_alerts POD ROUND COUNT
has_alerts() {
  api "$1" api/v2/alerts | jq --exit-status "map(select(.labels.namespace // \"\" | startswith(\"$2-\"))) | length == $3"
}
