{{/*
Fails if this release would lock a running site or VM out, unless `replace` names it. Takes the chart's context as `root`, and
the data of the running ConfigMap as `running`.
*/}}
{{- define "hushwire.refuseLockout" -}}
{{- $values := .root.Values }}
{{- $replaced := include "hushwire.list" $values.replace | fromJsonArray }}
{{- $site := (get .running "hushwire-site.toml" | fromToml).site | default $values.site }}
{{- if and (ne $site $values.site) (not (has $site $replaced)) }}
  {{- fail (printf "\nthis cluster is the site %s, not %s\nCheck that kubectl's context points to the cluster of %[2]s.\nTo rename the site, add --set replace=%[1]s" $site $values.site) }}
{{- end }}

{{- $names := list }}
{{- $keys := list }}
{{- range include "hushwire.peers" .root | fromJsonArray }}
  {{- $names = append $names .name }}
  {{- $keys = include "hushwire.list" .public_key | fromJsonArray | concat $keys }}
{{- end }}
{{- $peers := (get .running "hushwire.toml" | fromToml).peer }}
{{- $runningNames := list }}
{{- range $peers }}{{ $runningNames = append $runningNames .name }}{{ end }}

{{- range $peers }}
  {{- /* The replicas of a site are NAME-0, NAME-1 and so on. Any other peer is a VM. */}}
  {{- $name := toString .name }}
  {{- $first := regexReplaceAll "-[0-9]+$" $name "-0" }}
  {{- $owner := has $first $runningNames | ternary (trimSuffix "-0" $first) $name }}
  {{- $isRemovedReplica := and (ne $owner $name) (has $first $names) (not (has $name $names)) }}
  {{- /* Each step of a rotation keeps one key of each peer. */}}
  {{- $keepsKey := false }}
  {{- range include "hushwire.list" .public_key | fromJsonArray }}{{ $keepsKey = or $keepsKey (has . $keys) }}{{ end }}

  {{- if or $keepsKey $isRemovedReplica (has $owner $replaced) (has $name $replaced) }}
  {{- else if has $name $names }}
    {{- fail (printf "\nthis would lock %s out, because %s has none of its running keys\nPass its current file, which init-site writes beside its keys.\nTo replace lost keys, add --set replace=%[1]s" $owner $name) }}
  {{- else }}
    {{- fail (printf "\nthis would lock %s out, because peers lacks %s\nPass its file too, as in --set-file peers.NAME=NAME.toml\nTo remove it, add --set replace=%[1]s" $owner $name) }}
  {{- end }}
{{- end }}
{{- end }}
