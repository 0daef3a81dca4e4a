# A stack with one replica and a persistent volume gets a second replica and hushwire while alerts fire, in the namespace stored.
# shellcheck shell=bash disable=SC2034,SC2154 # the files of run.sh share their variables

readonly STORAGE='storage: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}'

one_replica_with_volume() {
  local number
  add_site west 1
  allow_plaintext
  create_volumes 1 2
  edit values 'live: true'
  edit_spec "$STORAGE"
  install_stack
  add_silence "$POD-0" 'on the volume'
  k rollout status deployment/prometheus --timeout "${TIMEOUT}s"
  # Prometheus resends an alert every 70 s. With these staggered, a pod that lacks the silence gets one within 10 s.
  for number in {1..7}; do
    k exec --stdin receiver -- tee -a /alertmanager/metrics <<<"ticking{number=\"$number\"} 1"
    sleep 10
  done
  until_true is_paged_since 0
}

second_replica() {
  began=$EPOCHSECONDS
  edit_spec 'forceEnableClusterMode: true'
  without_sidecars roll_out_late
  until_true is_paged_since "$EPOCHSECONDS"
  edit_spec 'replicas: 2'
  without_sidecars roll_out
  guide block:kubernetes-second-replica | grep 'on the volume'
  until_true is_paged_since "$EPOCHSECONDS"
}

sidecars_with_volumes() {
  guide block:kubernetes-keys
  copy_files
  add_sidecars
  check_result
  ended=$EPOCHSECONDS
  each sees 2 || fail 'a member is outside the overlay'
}

# The guide allows a repeat only of a page that is due during a rollout.
no_earlier_page_repeats() {
  until_true is_paged_since $((ended + 40))
  until_true none_is_lost
  until_true each is_silenced silenced
  notified | jq 'map(select(.tick)) | group_by(.tick) | map(select(length > 1) | map(.time) | min)' >repeated.json
  note "$(jq length repeated.json) pages were repeated"
  if is_notified silenced; then fail 'a silenced alert was paged'; fi
  jq --exit-status "debug | all(. >= $began)" repeated.json || fail 'a page from before the rollouts was repeated'
  clear_site
}

# create_volumes NODE COUNT: the test clusters have no storage class.
create_volumes() {
  local name
  for name in $(seq "$2"); do
    on-node "$1" mkdir "/var/lib/$site-$name"
    k create --filename - <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: $site-$name}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/$site-$name}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node$1]}]}]}}
END
  done
}
