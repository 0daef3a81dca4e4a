# Sites get hushwire by the guide, alone, together or one after the other, and one leaves again.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

one_cluster() {
  running_stack
  guide block:kubernetes-keys
  copy_files
  guide block:kubernetes-silence
  remember_silences
  add_sidecars
  check_result
  keeps_silences
  fire_here alone-web web
  all_checks
  end_silences
  until_true each sees 2
  until_true each has_only_silences "$site"
  paged_once alone 1
}

first_site() {
  local ours='podSelector: {matchLabels: {app: alertmanager}}'
  edit_spec 'routePrefix: /alerts'
  prefix=/alerts running_stack
  guide block:kubernetes-sites-keys
  copy_files
  edit chart 'service: {type: NodePort}'
  edit values "$(site_values)"
  with_edit 's#:9093#&/alerts#' guide block:kubernetes-silence
  prefix=/alerts remember_silences
  # The other steps expect no prefix.
  edit_spec 'routePrefix: null'
  apply_policies "$ours"
  fails 'no policy allows ingress on port 31820' guide block:kubernetes-update-chart
  apply_policies "$ours, ingress: $(admitted)"
  add_sidecars
  guide block:kubernetes-rollout
  keeps_silences
  each has_image "$image" || fail 'the value does not set the image'
  k get namespace "$site" --output 'jsonpath={.metadata.labels}' | grep 'enforce":"privileged'
}

first_site_alone() {
  until_true each status_has '.peers | length == 3 and any(.up)'
  # The endpoints do not resolve yet, so the replicas have only their Services.
  until_true each sees 2
  if [[ $MODE == own ]]; then
    add_host west 1
    add_host east 3
  fi
  until_true post first web
  until_true is_notified first
  k exec "$POD-0" --container alertmanager -- sh -c 'find /etc /opt /var /proc/*/root/etc || true' >files
  grep /opt/hushwire/hushwire files
  if grep private.key files; then fail "Alertmanager's container sees a key"; fi
  # The sidecars resolve the new names only at their next attempt.
  until_true doctor_misses_second_site
  helm_test_fails 'does not see east-0'
}

doctor_misses_second_site() {
  if hush "$POD-0" doctor >doctor.out; then fail 'doctor does not miss the second site'; fi
  cat doctor.out
  grep "kubectl -n west " doctor.out
}

# second_site [CLUSTER_LABEL]: east has two replicas, and another cluster label. It joins without a change at west.
second_site() {
  local before
  before=$(at west pod_ids && at west each config_hash)
  running_stack 2
  edit values "$(site_values)"
  (($# == 0)) || edit_spec "clusterLabel: $1"
  guide block:kubernetes-silence
  remember_silences
  add_sidecars
  check_result
  keeps_silences
  at west check_result
  end_silences
  until_true everywhere sees 4
  until_true everywhere has_only_silences west east
  [[ $(at west pod_ids && at west each config_hash) == "$before" ]] || fail 'west has changed'
}

new_sites_page_once() {
  fire new
  each_site_is_paged_once new
}

large_silence() {
  add_silence "$POD-0" "$(head -c 30000 /dev/urandom | base64 --wrap 0)"
  until_true everywhere has_silence
}

# Gives this shell a west and an east of its own. Each is in the other's cluster, where its namespace and its node ports are free.
another_pair() {
  work=$PWD subdomain=later
  at west add_site east 3
  at east add_site west 1
}

later_site() {
  local before
  # Without git's history, no earlier step has set up west.
  [[ -n ${OLD_RELEASE-} ]] || peer_names=west one_cluster
  before=$(pod_ids)
  peer_names=west change_to_node_ports
  guide_part block:kubernetes-sites-keys 'init-site east'
  edit values "$(site_values | sed '/alertmanagerSpec:/,/clusterLabel:/d')"
  roll_out
  load_configuration
  guide block:kubernetes-silence
  deliver
  each status_has '.peers | length == 3' || fail 'the wait has passed without the new peers'
  at east second_site "$(cluster_label)"
  [[ $(pod_ids) == "$before" ]] || fail 'a pod was replaced'
  new_sites_page_once
}

remove_site() {
  guide block:kubernetes-silence
  until_true at east each has_silence_of_ours true
  at east remember_silences
  at east uninstall_from_stack
  at east keeps_silences
  peer_names=west deliver --set replace=east
  each status_has '.peers | length == 1' || fail 'the wait has passed with the removed peers'
  check_cluster
  until_true each sees 2
  until_true at east each has_members 2
  fire apart
  end_silences
  each_site_is_paged_once apart
  everywhere has_alerts apart 2 || fail "a member still gets the other site's alerts"
}

# A site with a protected API gives its export to west.
import_into_west() {
  add_silence "$POD-0" exported
  guide block:kubernetes-export
  jq 'map(select(.comment == "exported") | .comment = "imported" | del(.id))' silences.json >edited
  mv edited silences.json
  at west guide block:kubernetes-import
  until_true everywhere has_only_silences west east exported imported
}
