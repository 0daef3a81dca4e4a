# Sites join and leave.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

one_replica() {
  edit_spec 'routePrefix: /alerts'
  # The second site will have the label of 0.4.
  [[ -z ${OLD_RELEASE-} ]] || edit_spec 'clusterLabel: hushwire'
  install_stack
  copy_files
  prefix=/alerts add_silence "$POD-0" exported
  fails 'amtool: error' guide block:kubernetes-export
  guide_block block:kubernetes-export | sed 's#:9093#&/alerts#' | run
  # The other steps expect no prefix.
  edit_spec 'replicas: 2, routePrefix: null'
  guide block:kubernetes-install
  check_result
  guide block:kubernetes-import
  each has_image "$image" || fail 'the value does not set the image'
  until_true each sees 2
  until_true each has_only_silence exported
}

first_site() {
  local before
  before=$(pod_ids)
  guide block:kubernetes-sites-keys
  edit_for_two_sites
  guide block:kubernetes-sites-west
  rolled_out
  label=$(guide block:kubernetes-sites-label | sed 's/^ *--cluster.label=//')
  [[ $(pod_ids) == "$before" ]] || fail 'a pod was replaced'
  until_true each load_site_label
  until_true each status_has '.peers | length == 3 and any(.up)'
  # The endpoints do not resolve yet, so the replicas have only their Services.
  until_true each sees 2
  [[ $MODE != own ]] ||
    printf '%s\n' '192.0.2.1 west.example.org' '192.0.2.3 east.example.org' '192.0.2.254 vm.example.org' >"$KUBE_WORK/hosts"
  until_true post first web
  until_true is_notified first
  k exec "$POD-0" --container alertmanager -- sh -c 'find /etc /opt /var /proc/*/root/etc || true' >files
  grep /opt/hushwire/hushwire files
  if grep private.key files; then fail "Alertmanager's container sees a key"; fi
  if hush "$POD-0" doctor >doctor.out; then fail 'doctor does not miss the second site'; fi
  grep "kubectl -n west " doctor.out || fail "no kubectl command in: $(<doctor.out)"
  helm_test_fails 'does not see east-0'
}

second_site() {
  install_stack
  add_silence "$POD-0" exported
  copy_files
  edit_for_two_sites
  edit_spec "replicas: 2, clusterLabel: $label"
  guide block:kubernetes-export
  guide block:kubernetes-sites-east
  check_result
  guide block:kubernetes-import
  until_true everywhere sees 4
  until_true everywhere has_silences_of_both_sites
}

has_silences_of_both_sites() {
  api "$1" api/v2/silences | jq --exit-status 'map(.comment) == ["exported", "exported"]'
}

large_silence() {
  add_silence "$POD-0" "$(head -c 30000 /dev/urandom | base64 --wrap 0)"
  until_true everywhere has_silence
}
