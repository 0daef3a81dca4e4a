{{/*
Fails if a NetworkPolicy selects Alertmanager's pods, and none allows the tunnel or the handover between them. The chart adds
no policy by itself: if that were the only one, it would shut Prometheus out.
*/}}
{{- define "hushwire.refuseBlockedPorts" -}}
{{- $own := include "hushwire.selector" . | fromYaml }}
{{- $policies := (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}

{{- /* The labels that the pods will have. Those with another value for one of ours belong to another release. */}}
{{- $pods := list }}
{{- $handovers := list }}
{{- range $set := and $policies (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items | default list }}
  {{- $old := .spec.template.metadata.labels }}
  {{- $new := merge dict $old $own }}
  {{- $isOurs := include "hushwire.selects" (list (dict "matchLabels" $own) $new) }}
  {{- range .spec.template.spec.containers }}
    {{- if and $isOurs (eq .name "alertmanager") }}
      {{- $pods = append $pods $new }}
      {{- /* The silences come from the API if the old pods do not gossip, like the operator's single replica, or only with TLS. */}}
      {{- $port := toJson .args | regexMatch `cluster.listen-address="|cluster.tls-config` | ternary 9093 9094 }}
      {{- $names := list }}
      {{- range .ports }}
        {{- if and .name (eq (int .containerPort) $port) (eq .protocol "TCP") }}{{ $names = append $names .name }}{{ end }}
      {{- end }}
      {{- if not (or $set.spec.volumeClaimTemplates (toJson $set.spec.template | contains "hushwire-launcher")) }}
        {{- $handovers = dict "from" $new "to" $old "ports" (dict "TCP" (prepend $names $port)) | append $handovers }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $fix := "Allow that port first: see \"Network policies\" in the Kubernetes operations." }}
{{- $skip := "set networkPolicy.skipLookup=true" }}
{{- /* Our own policy allows the tunnel in, and does not restrict egress. */}}
{{- range $direction := .Values.networkPolicy.enabled | ternary (list "Egress") (list "Ingress" "Egress") }}
  {{- range $labels := $pods | default (list $own) }}
    {{- range include "hushwire.replicas" $ | fromJsonArray }}
      {{- $port := concat .ports.UDP .ports.TCP | first }}
      {{- $tunnel := dict "from" $labels "to" $labels "ports" .ports "isGuess" (not $pods) }}
      {{- with and $port (include "hushwire.blockingPolicy" (list $policies $direction $tunnel)) }}
        {{- fail (printf "\nthe NetworkPolicy %s would split the cluster\nIt selects Alertmanager's pods, and no policy allows %s on port %d.\n%s\nIf something else allows it, %s" . (lower $direction) (int $port) $fix $skip) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Our own policy does not select the old pods. */}}
{{- range $direction := list "Ingress" "Egress" }}
  {{- range $handover := $handovers }}
    {{- with include "hushwire.blockingPolicy" (list $policies $direction $handover) }}
      {{- fail (printf "\nthe NetworkPolicy %s would lose the silences\nThe new pods take them from the old ones, but no policy allows\n%s on port %d between Alertmanager's pods.\n%s\nIf something else allows it, or if you have exported the silences,\n%s" . (lower $direction) (first $handover.ports.TCP) $fix $skip) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Takes the policies, Ingress or Egress, and a connection: the labels `from` and `to`, and `ports` by protocol. Prints the name
of a policy that selects the pod, unless any allows one of the ports. With `isGuess`, the pods' other labels are unknown.
*/}}
{{- define "hushwire.blockingPolicy" -}}
{{- $direction := index . 1 }}
{{- $connection := last . }}
{{- $isIngress := eq $direction "Ingress" }}
{{- $selecting := list }}
{{- $isAllowed := false }}
{{- range first . }}
  {{- if has $direction .spec.policyTypes }}
    {{- $selects := $isIngress | ternary $connection.to $connection.from | list .spec.podSelector | include "hushwire.selects" }}
    {{- if $selects }}{{ $selecting = append $selecting .metadata.name }}{{ end }}
    {{- /* Before a new stack has its StatefulSet, any policy may be for its pods. */}}
    {{- range and (or $selects $connection.isGuess) (get .spec (lower $direction)) | default list }}
      {{- $admits := $isIngress | ternary $connection.from $connection.to | list (or .from .to) | include "hushwire.admits" }}
      {{- if and (or $admits $connection.isGuess) (include "hushwire.allowsPort" (list .ports $connection.ports)) }}
        {{- $isAllowed = true }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $selecting (not $isAllowed) }}{{ first $selecting }}{{ end }}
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

{{/* Takes a rule's `ports`, and port numbers or names by protocol. Prints something if the rule allows one of them. */}}
{{- define "hushwire.allowsPort" -}}
{{- $needed := last . }}
{{- range $entry := first . }}
  {{- range get $needed .protocol | default list }}
    {{- if not $entry.port }}true
    {{- else if kindIs "string" . }}{{ if eq . (toString $entry.port) }}true{{ end }}
    {{- else if and (ge (int .) (int $entry.port)) (le (int .) (int (or $entry.endPort $entry.port))) }}true
    {{- end }}
  {{- end }}
{{- else }}true
{{- end }}
{{- end }}
