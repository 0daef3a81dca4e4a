# The two rollouts and their rollback: with the community's chart in solo, and with a stack that pages in live.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

# This also proves that the capture works.
migration() {
  local silence
  allow_plaintext
  echo 'replicaCount: 2' >solo-values.yaml
  h install alertmanager "$CHARTS/alertmanager" --values solo-values.yaml
  rolled_out
  until_true each has_members 2
  add_silence alertmanager-0 'before the migration'
  until_true each has_silence
  [[ $MODE != own ]] || until_true count_plaintext
  copy_files
  guide block:kubernetes-keys
  edit chart 'strict: false'
  install_chart
  set_migrate listen
  roll_out
  until_true each has_members 2
  until_true each has_silence
  wait_for_members 1
  set_migrate
  roll_out
  wait_for_members 1
  set_strict null
  until_true each sees 2
  until_true each has_silence
  until_true hush alertmanager-0 doctor
}

uninstall() {
  POD=alertmanager remember_silences
  without_sidecars roll_out
  guide block:kubernetes-uninstall
  until_true each has_members 2
  until_true each has_remembered_silences
  clear_site
  kill "${watches[-1]}"
  unset 'watches[-1]'
}

start_live_stack() {
  edit values 'live: true'
  edit_spec 'replicas: 3'
  install_stack
  copy_files
  until_true each has_members 3
  add_silence "$POD-0" 'before hushwire'
  until_true each has_silence
  k exec --stdin receiver -- tee /alertmanager/metrics <<<'ticking 1'
  until_true is_paged_since 0
  if guide block:kubernetes-check-alerts; then fail 'the check passes without a target'; fi
}

missing_secret() {
  fails 'Secret live/hushwire is missing' guide block:kubernetes-update-stack
  h history "$stack_release" --output json | jq --exit-status 'length == 1'
}

# The pause is shorter than the guide's, but exceeds group_wait, so the members are paging when the second rollout begins.
two_rollouts() {
  began=$EPOCHSECONDS
  init_replicas 3
  edit chart 'strict: false'
  guide block:kubernetes-silence
  install_chart
  migrate 40 listen
  each has_image "$image" || fail 'the wait has not waited for the operator'
  migrate 1
  set_strict null
  ended=$EPOCHSECONDS
  end_silences
  each sees 3 || fail 'a member is outside the overlay'
  [[ $(cluster_label) == "live/${POD#*-}" ]] || fail 'the cluster label has changed'
  k get configmap hushwire --output yaml | grep 'strict = true'
  all_checks
}

stays_encrypted() {
  local before
  [[ $MODE != own ]] || before=$(count_plaintext)
  # The rule fires at once, not after ten minutes.
  k get prometheusrule hushwire --output json | jq '.spec | del(.groups[0], .groups[].rules[].for)' >rules.yml
  k create configmap rules --from-file rules.yml
  until_true has_loaded_rule HushwireSidecarsMissing
  count_pages
  [[ $MODE != own || $(count_plaintext) == "$before" ]] || fail 'the nodes have seen gossip outside the tunnel'
}

# The last rollout is also the upgrade of a user who forgets our values file.
way_back() {
  began=$EPOCHSECONDS
  set_strict false
  migrate 1 advertise
  migrate 1 listen
  if is_notified HushwireSidecarsMissing; then fail 'our rule pages while the sidecars run'; fi
  guide block:kubernetes-silence
  without_sidecars roll_out_late
  ended=$EPOCHSECONDS
  count_pages
  until_true each is_silenced HushwireSidecarsMissing
  if is_notified HushwireSidecarsMissing; then fail "our rule pages despite the guide's silence"; fi
  end_silences
  each reload
  until_true is_notified HushwireSidecarsMissing
  guide block:kubernetes-uninstall
  fails NotFound k get pod hushwire-test
  until_true each has_members 3
  clear_site
}

# migrate SECONDS [STEP]: edits the flag, and follows one rollout of the stack.
migrate() {
  set_migrate "${2-}"
  roll_out_late
  wait_for_members "$1"
}

# wait_for_members SECONDS: types the wait after a rollout, with a shorter pause for Prometheus.
wait_for_members() {
  with_edit "s/--alert-resend/& $1/" guide block:kubernetes-migration-wait
}

# set_migrate [STEP]: edits the launcher's flag in hushwire-sidecar.yaml, or deletes it.
set_migrate() {
  sed -i "s/exec, \(--migrate=[a-z]*, \)\?/exec, ${1:+--migrate=$1, }/" hushwire-sidecar.yaml
}

# set_strict false|null: edits the chart's values, and deploys them.
set_strict() {
  edit chart "strict: $1"
  if [[ $1 == false ]]; then guide block:kubernetes-update-chart; else deliver; fi
}

# Judges the rollouts from $began to $ended. Without hushwire, rollouts of the real stack caused up to two duplicates.
count_pages() {
  local duplicates
  # Prometheus resends an alert after 70 s, and the last member then waits as long as a new alert does.
  sleep $((ended + 100 > EPOCHSECONDS ? ended + 100 - EPOCHSECONDS : 0))
  until_true is_paged_since $((ended + 70))
  until_true none_is_lost
  notified | jq 'map(select(.tick)) | group_by(.tick) | map(sort_by(.time))' >ticks.json
  duplicates=$(jq "map(.[1:][] | select(.time >= $began) | debug) | length" ticks.json)
  note "$duplicates duplicates, $(jq --raw-output "map(.[0] | select(.time >= $began).after) |
    \"\(length) new alerts, the latest after \(max) s\"" ticks.json)"
  ((duplicates <= 2)) || fail 'more duplicates than without hushwire'
  each has_silence || fail 'the silence is lost'
  api "$(pods | sed -n 1p)" api/v2/alerts | jq --exit-status 'any(.labels.alertname == "silenced")'
  if is_notified silenced; then fail 'the silenced alert was paged'; fi
}

# is_paged_since TIME: succeeds once an alert that began later has been paged. It pauses first, to save CPU time.
is_paged_since() {
  sleep 3
  notified | jq --exit-status "any(.tick // empty | tonumber > $1)"
}

none_is_lost() {
  local fired
  fired=$(k exec receiver -- wget -qO- http://prometheus-operated:9090/api/v1/label/tick/values) &&
    notified | jq --exit-status --argjson fired "$fired" \
      "(\$fired.data | map(select(tonumber <= $ended))) as \$due | \$due != [] and (\$due - map(.tick) | debug) == []"
}

# is_silenced POD ALERT
is_silenced() {
  api "$1" api/v2/alerts | jq --exit-status "any(.labels.alertname == \"$2\" and .status.silencedBy != [])"
}
