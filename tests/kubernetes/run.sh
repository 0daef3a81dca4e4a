#!/usr/bin/env bash
# The steps of scripts/kubernetes.sh. With `own`, each site is a cluster of cluster.sh. With `named`, both are in the cluster
# of $KUBECONFIG, and the steps that need the nodes are not run. A site's namespace has the site's name.
#
# Alertmanager and Prometheus have their default timers, so a step that starts them is checked several steps later. The
# steps in between must not reload a sidecar while a page is due, which on a busy machine causes a duplicate. So they are
# those for a single cluster, which run beside the two sites in the namespace solo. The other series of steps mostly wait,
# so they run in the background, on sites of their own.
# shellcheck disable=SC2034,SC2154 # lib/ and steps/ share the variables
set -euo pipefail

readonly MODE=$1 ROOT=$PWD CHARTS=$PWD/tests/kubernetes/charts
# The stack's release and StatefulSet, as in the guides' examples. Some series call use_other_names.
stack_release=monitoring POD=alertmanager-monitoring-kube-prometheus-alertmanager
# Only to detect a hang.
readonly TIMEOUT=180
: "${KUBECONFIG:?}"
PATH=$ROOT/target/image:$PATH
VERSION=$(hushwire --version | cut -d ' ' -f 2)
. tests/support/guides.sh
for file in tests/kubernetes/{lib,steps}/*.sh; do
  # shellcheck source=/dev/null
  . "$file"
done

main() {
  prepare
  on_nodes step 'the chart cannot be installed before the stack' apart spare chart_needs_crds
  in_background live_stack live stored
  in_background spare_stacks spare
  in_background later_sites west east
  in_background more_replicas lone grown
  in_background handover pair
  step 'the first of two sites gets hushwire, from one replica with a route prefix, and keeps its silence' first_site
  step 'it pages while the second does not exist' first_site_alone
  step 'the second site joins with two replicas, and both keep their silences' at east second_site
  step "each site's receiver gets its pages once" new_sites_page_once
  step "an export of the second site is imported into the first" at east import_into_west
  step 'a 40 kB silence crosses' large_silence

  step 'each Prometheus fires alerts for its own site' fire own
  step 'the checks of the guide pass' all_checks
  step 'the runbooks reach status and doctor in a pod' until_true runbook block:runbook-pod-doctor
  step 'the chart refuses invalid values' invalid_values
  step 'each values file gives the admission hook its sidecar' admission_hook
  step 'git ignores the keys, and Kustomize reads them' keys_stay_out_of_git
  with_history step "the chart renders with the last release's defaults" old_defaults
  on_nodes step 'the packaged chart renders the same' packaged_chart
  step 'all recipes for the alerts render one file' recipes_share_one_file
  step "no recipe depends on Alertmanager's directory" recipes_search_the_path
  with_history step "the last release's values render the same file" same_config_as_last_release
  step 'the Services ask Argo CD for a server-side apply' server_side_annotation
  step 'the PodMonitor scrapes Alertmanager only on request' alertmanager_port
  step 'each name gets a dashboard of its own' dashboards_are_distinct
  step "migrating a live cluster of the community's chart" apart solo migration
  step 'its uninstall keeps the silences' apart solo uninstall
  step "the community's chart is installed without keys" apart solo start_without_keys
  step "each site's alerts are paged once" first_pages
  step "the guides' network policies fit the pods" network_policies
  step 'the chart and init-site refuse to lock a site out' lockouts
  step 'the guard requires the site label' site_label
  step 'key rotation at the second site, which stops at the wrong one, and a rollback across it' at east key_rotation
  step 'a broken ConfigMap in running pods' broken_while_running
  step 'the optional objects of the chart' optional_objects
  step 'no page is repeated by the next flush' no_repeats

  step 'the second site gets a third replica' at east scale_up
  step 'the replica is removed' at east scale_down
  step 'the launchers get a shorter wait' shorten_wait

  step 'the sites get the same routes, with a receiver for each' same_routes
  step 'each Prometheus sends to all members' send_to_all
  step 'each Prometheus fires alerts for all members' fire all
  step "the community's chart has outlasted its liveness probe, and joins" apart solo community_chart_joins
  step 'a second Alertmanager in its namespace' apart solo second_alertmanager
  step "a Service's ports change" apart solo service_ports "$PATH" "$PATH"
  on_nodes step "a Service's ports change with Helm 3, and from Helm 3 to 4" apart solo service_ports_with_helm_3
  step "each site's alerts reach all members, and its receiver once" all_members_page_once

  # The cut would hit that pair too, and the next series needs its node ports.
  step 'meanwhile, another pair of sites' join later_sites
  in_background cluster_and_vm single
  in_background held_rollouts held ordered
  step 'the plain manifest is applied without keys' apart solo start_plain_manifest
  on_nodes step 'the sites are cut apart' cut_sites
  step 'an invalid and a missing key' fault break_keys
  step "the other site's Secret" foreign_secret
  step 'a missing Secret' fault k delete secret hushwire
  step 'a typo in the ConfigMap' fault break_config
  step 'a missing ConfigMap' fault k delete configmap hushwire
  on_nodes step 'the sidecar is killed' sidecar_killed
  on_nodes step 'the runbooks show its state and its logs' runbooks
  step 'the plain manifest gets its keys' apart solo plain_manifest
  on_nodes step 'our rule pages for the cut, and the sites rejoin' cut_is_paged

  step 'the sites stop sending to all members, and close their APIs' stop_sending_to_all
  step "the second site is removed, and each site's alerts are paged once" remove_site
  step 'meanwhile, one cluster and a VM' join cluster_and_vm
  step 'meanwhile, stacks that get hushwire while alerts fire' join live_stack
  step 'meanwhile, more stacks, also with Argo CD and Flux' join spare_stacks
  step 'meanwhile, one replica gets more' join more_replicas
  step 'meanwhile, two replicas without a volume' join handover
  step 'meanwhile, rollouts that would lose the silences' join held_rollouts
  on_nodes step 'no plaintext on the nodes' no_plaintext
  printf '\n%d passed, 0 failed\n' "$passed"
}

live_stack() {
  use_other_names
  step 'it pages in plaintext' at live start_live_stack
  step 'no rollout begins without the Secret' at live missing_secret
  step 'it gets hushwire in two rollouts' at live two_rollouts
  step 'no page is lost, and the silence stays' at live stays_encrypted
  step 'it returns to plaintext, and our rule pages for that unless it is silenced' at live way_back
  on_nodes step 'another stack has one replica with a volume' at stored one_replica_with_volume
  on_nodes step 'it gets a second replica' at stored second_replica
  on_nodes step 'it then gets hushwire' at stored sidecars_with_volumes
  on_nodes step 'no silenced alert pages, and no earlier page repeats' at stored no_earlier_page_repeats
}

handover() {
  use_other_names
  on_nodes step 'they page in plaintext' at pair start_pair
  on_nodes step 'a NetworkPolicy that would block the tunnel stops the installation' at pair blocking_policies
  on_nodes step 'an admission policy against the sidecar stops it, and the pods stay' at pair admission_policy
  on_nodes step 'they get hushwire in one rollout, with their silences and notification log' at pair pair_gets_hushwire
  on_nodes step 'a restart hands nothing over' at pair pair_restarts
  on_nodes step 'they lose hushwire in one rollout, with their silences and notification log' at pair pair_loses_hushwire
  on_nodes step 'with a password on the API, no silence leaves the tunnel' at pair api_with_password
}

held_rollouts() {
  use_other_names
  on_nodes step 'a stack has its default of one replica' at held start_default_stack
  on_nodes step 'a NetworkPolicy that would block the handover stops the installation' at held policy_blocks_api
  on_nodes step 'the guard refuses values with which the pods hand nothing over' at held guard_keeps_silences
  on_nodes step 'our values add a replica with the sidecars, and the silence stays' at held default_stack_gets_hushwire
  on_nodes step 'the uninstall keeps both replicas, and the silence' at held default_stack_loses_hushwire
  on_nodes step 'the guard accepts a migration behind a protected API' at held guard_accepts_migration
  on_nodes step 'with the wrong keys, the rollout waits, and the waiting pod pages' at held wrong_keys_hold_rollout
  on_nodes step 'with the right keys, it continues, and the silence stays' at held right_keys_continue_rollout
  on_nodes step "sidecars that miss the launcher's wait keep the silences" at held sidecars_miss_the_wait
  on_nodes step 'a new cluster label keeps the silences, through the tunnel' at held label_changes
  POD=alertmanager
  on_nodes step "with wrong values, the community's chart waits, and its Service pages" at ordered wrong_values_hold_ordered_rollout
  on_nodes step 'with the right values, it continues once the waiting pod is deleted' at ordered deleted_pod_continues_ordered_rollout
  on_nodes step 'a pod stops waiting when its predecessor is lost' at ordered lost_predecessor_ends_wait
}

spare_stacks() {
  step 'a new stack' at spare new_stack
  step 'its launcher finds Alertmanager without a PATH' at spare launcher_without_path
  step 'the guard' at spare guard
  on_nodes step 'the guard, with Helm 3' at spare with_helm_3 guard
  step 'a rollout with late sidecars keeps the silence' at spare late_sidecars
  step "a pod without its key outlasts the operator's liveness probe" at spare pod_without_key
  on_nodes step 'that stack has never sent plaintext' at spare no_plaintext_so_far
  on_nodes step 'a stack whose API uses TLS exports and imports its silence' at spare api_with_tls
  step 'a stack with persistent volumes gets hushwire, and keeps its silence' at spare with_helm_3 persistent_volumes
  step 'its last replica is removed, with its claim' at spare with_helm_3 replica_with_claim_is_removed
  step 'its uninstall keeps the silence' at spare with_helm_3 uninstall_with_volumes
  on_nodes step "Argo CD's files, in two commits while alerts fire" at spare with_helm_3 added_with_argocd
  on_nodes step 'their removal keeps the silence, and loses no page' at spare with_helm_3 removed_with_argocd
  on_nodes step "Argo CD's files, all at once" at spare with_helm_3 rebuilt_with_argocd
  on_nodes step "Flux's files, in two commits" at spare two_commits flux
  on_nodes step "Flux's files, all at once" at spare rebuilt_with_flux
  on_nodes step "Flux's release keeps the UDP port when the ports change" at spare with_helm_3 flux_changes_ports
}

later_sites() {
  on_nodes step 'two more namespaces' another_pair
  with_history step 'one cluster by the guide of the last release' cluster_of_last_release
  with_history step "the upgrade to the new image, with the last release's values and commands" upgrade_with_old_values
  with_history step 'the downgrade, with the same values' downgrade_to_last_release
  with_history step 'the upgrade with the new values' upgrade_from_last_release
  with_history step 'the downgrade, which removes the probe with the image' downgrade_to_last_release
  with_history step 'the second upgrade' upgrade_from_last_release
  on_nodes step 'a cluster with hushwire gets a second site, and keeps its pods' later_site
  on_nodes step 'two Prometheus servers with the same targets page once' same_targets
  on_nodes step "Argo CD's files, for two clusters from one folder" with_helm_3 two_clusters argocd
  on_nodes step "Flux's files, for two clusters from one folder" two_clusters flux
}

cluster_and_vm() {
  use_other_names
  on_nodes step 'one more namespace' at single add_site east 3
  on_nodes step 'one cluster gets hushwire, keeps its silence, and pages once' at single one_cluster
  on_nodes step "the check of a VM refuses Debian 12's Alertmanager" at single vm_is_too_old
  on_nodes step 'the VM joins with a newer one' at single vm_joins
  on_nodes step 'the VM stays a member through a key rotation' at single vm_through_rotation
  on_nodes step 'the VM is removed, and pages by itself' at single vm_leaves
}

more_replicas() {
  use_other_names
  on_nodes step "one replica of the community's chart, without a volume, a shell or /bin/alertmanager" at lone one_replica
  on_nodes step 'it gets our alerts without the operator, and keeps its own' at lone alerts_without_operator
  on_nodes step 'it gets our alerts with the prometheus chart, and keeps its own' at lone alerts_with_prometheus_chart
  on_nodes step 'it gets our alerts with the operator' at lone alerts_with_operator
  on_nodes step 'the wait for the sidecars fails if the chart lacks a peer' at lone wait_misses_peer
  on_nodes step 'from one replica to three, no page is lost, and the silence stays' at lone three_replicas
  on_nodes step "hushwire's silences end without a shell" at lone silences_end_without_shell
  on_nodes step 'a replica without a key holds the rollout, and is paged by both recipes' at lone replica_without_key
  on_nodes step 'it gets its key, and joins' at lone replica_gets_key
  on_nodes step 'back to one replica, with the silence' at lone back_to_one_replica
  on_nodes step 'a stack goes from one replica to three, and keeps its silence' at grown stack_gets_three_replicas
  on_nodes step 'the table of a sidecar with hostNetwork is removed from its node' at lone table_is_removed_from_node
}

created=()
declare -A background=() queried
main
