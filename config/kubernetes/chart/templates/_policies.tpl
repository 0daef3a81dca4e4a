{{/*
Fails if a NetworkPolicy selects Alertmanager's pods, and none allows the tunnel between them. The chart adds no policy by
itself: if that were the only one, it would shut Prometheus out.
*/}}
{{- define "hushwire.refuseBlockedTunnel" -}}
{{- $own := include "hushwire.selector" . | fromYaml }}
{{- $policies := (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}

{{- /* The labels that the pods will have. Those with another value for one of ours belong to another release. */}}
{{- $pods := list }}
{{- range and $policies (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items | default list }}
  {{- $labels := merge dict .spec.template.metadata.labels $own }}
  {{- $isOurs := include "hushwire.selects" (list (dict "matchLabels" $own) $labels) }}
  {{- range .spec.template.spec.containers }}
    {{- if and $isOurs (eq .name "alertmanager") }}{{ $pods = append $pods $labels }}{{ end }}
  {{- end }}
{{- end }}

{{- /* Our own policy allows the tunnel in, and does not restrict egress. */}}
{{- range $direction := .Values.networkPolicy.enabled | ternary (list "Egress") (list "Ingress" "Egress") }}
{{- range $labels := $pods | default (list $own) }}
  {{- $selecting := list }}
  {{- $rules := list }}
  {{- range $policies }}
    {{- $selects := include "hushwire.selects" (list .spec.podSelector $labels) }}
    {{- if has $direction .spec.policyTypes }}
      {{- if $selects }}{{ $selecting = append $selecting .metadata.name }}{{ end }}
      {{- /* Before a new stack has its StatefulSet, any policy may be for its pods. */}}
      {{- if or $selects (not $pods) }}{{ $rules = get .spec (lower $direction) | default list | concat $rules }}{{ end }}
    {{- end }}
  {{- end }}

  {{- range $replica := include "hushwire.replicas" $ | fromJsonArray }}
    {{- $isAllowed := not $selecting }}
    {{- range $rules }}
      {{- $admitsPods := or (not $pods) (include "hushwire.admits" (list (or .from .to) $labels)) }}
      {{- $isAllowed = or $isAllowed (and $admitsPods (include "hushwire.allowsPort" (list .ports $replica.ports))) }}
    {{- end }}
    {{- $port := concat .ports.UDP .ports.TCP | first }}
    {{- if and $port (not $isAllowed) }}
      {{- fail (printf "\nthe NetworkPolicy %s would split the cluster\nIt selects Alertmanager's pods, and no policy allows %s on port %d.\nAllow that port first: see \"Network policies\" in the Kubernetes operations.\nIf something else allows it, set networkPolicy.skipLookup=true" (first $selecting) (lower $direction) (int $port)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes a label selector and a pod's labels. Prints something if they match. */}}
{{- define "hushwire.selects" -}}
{{- $selector := first . | default dict }}
{{- $labels := last . }}
{{- $matches := true }}
{{- range $key, $value := $selector.matchLabels }}
  {{- $matches = and $matches (hasKey $labels $key) (eq (get $labels $key) $value) }}
{{- end }}
{{- range $selector.matchExpressions }}
  {{- $has := and (hasKey $labels .key) (or (not .values) (has (get $labels .key) .values)) }}
  {{- $matches = and $matches (eq $has (has .operator (list "In" "Exists"))) }}
{{- end }}
{{- if $matches }}true{{ end }}
{{- end }}

{{/* Takes a rule's `from` or `to`, and a pod's labels. Prints something if the rule may cover that pod. */}}
{{- define "hushwire.admits" -}}
{{- $labels := last . }}
{{- range first . }}{{ include "hushwire.selects" (list .podSelector $labels) }}{{ else }}true{{ end }}
{{- end }}

{{/* Takes a rule's `ports`, and a replica's ports by protocol. Prints something if the rule allows one of them. */}}
{{- define "hushwire.allowsPort" -}}
{{- $tunnel := last . }}
{{- range $entry := first . }}
  {{- range get $tunnel .protocol | default list }}
    {{- if or (not $entry.port) (and (ge (int .) (int $entry.port)) (le (int .) (int (or $entry.endPort $entry.port)))) }}true{{ end }}
  {{- end }}
{{- else }}true
{{- end }}
{{- end }}
