# Values for kube-prometheus-stack at each site of a cluster with several sites. Add `site: NAME`.
#
# The members share one notification log, with one entry for each group. Without this label, the sites overwrite each
# other's entries: pages repeat, and an alert that has the same labels at two sites is paged for only one.
prometheus:
  prometheusSpec:
    externalLabels:
      site: '{{ required "set the value site to the name of this site" .Values.site }}'
alertmanager:
  config:
    route:
      # This replaces your list. Each child route and AlertmanagerConfig with a list of its own needs the label too.
      group_by: [namespace, site]
