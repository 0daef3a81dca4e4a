# Fires alerts, and counts the pages at the receivers.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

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
  for site in west east; do
    k rollout status deployment/prometheus --timeout "${TIMEOUT}s"
    printf 'failing{namespace="%s-%s",pod="%s"} 1\n' "$1" same web "$1" different "dns-$site" |
      k exec --stdin receiver -- tee -a /alertmanager/metrics
  done
}

# Prints each alert that the receivers of both sites, or of the live stack, were notified of, with the seconds since it began.
notified() {
  local name sites=(west east)
  [[ $site != live ]] || sites=(live)
  for name in "${sites[@]}"; do
    at "$name" k exec receiver -- sh -c 'cat /alertmanager/notifications 2>/dev/null || true'
  done | jq --slurp 'map(.time as $time | .body.alerts[] | .labels + {$time,
    from: .generatorURL | split("/")[2], after: ($time - (.startsAt[:19] + "Z" | fromdate))})'
}

# is_notified ALERT [SITE]
is_notified() {
  notified | jq --exit-status "any(.alertname == \"$1\"${2:+ and .from == \"$2\"})"
}

# pages ROUND
pages() {
  notified | jq "map(select(.namespace // \"\" | startswith(\"$1-\")))"
}

all_are_paged() {
  pages "$1" | jq --exit-status 'map([.from, .namespace]) | unique | debug | length == 4'
}

paged_once() {
  until_true all_are_paged "$1"
  pages "$1" | jq --exit-status 'debug | length == 4' || fail 'a page was repeated'
}

note_delays() {
  note "$(pages "$1" | jq --raw-output 'group_by(.from) | map("\(.[0].from) after \(map(.after) | max) s") | join(", ")')," \
    'with a group_wait of 30 s'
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
