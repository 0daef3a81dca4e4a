{{- define "hushwire.labels" -}}
{{- include "hushwire.ownLabels" . | fromYaml | merge dict (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "hushwire.ownLabels" -}}
app.kubernetes.io/name: hushwire
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
{{- end }}

{{/* With another name, the default selector would match the pods of the release that has the default name. */}}
{{- define "hushwire.selector" -}}
{{- $selector := deepCopy .Values.podSelector }}
{{- $name := .Values.name }}
{{- if and (ne $name "hushwire") (eq (get $selector "hushwire") "member") }}
  {{- $_ := set $selector "hushwire" $name }}
{{- end }}
{{- toYaml $selector }}
{{- end }}

{{/* The text of all peer blocks, without what Windows editors add. */}}
{{- define "hushwire.blocks" -}}
{{- range .Values.peers }}
{{ . | replace "\r\n" "\n" | trimPrefix "\ufeff" | trim }}
{{ end }}
{{- end }}

{{/* A TOML value that is one string, a comma-separated string or a list, as a JSON list. */}}
{{- define "hushwire.list" -}}
{{- (kindIs "slice" . | ternary . (default "" . | toString | nospace | splitList ",")) | compact | toJson }}
{{- end }}

{{/*
The parsed peer blocks, as a JSON list. Fails on the mistakes of passing files between sites, so that they never reach a
pod: a new pod has no last good configuration.
*/}}
{{- define "hushwire.peers" -}}
{{- $peers := list }}
{{- $owners := dict }}
{{- range $source, $text := .Values.peers }}
  {{- $file := trimPrefix "\ufeff" $text | fromToml }}
  {{- with $file.Error }}
    {{- fail (printf "peers.%s is not valid TOML (pass a file with --set-file): %s" $source .) }}
  {{- end }}
  {{- if ne (keys $file | join " ") "peer" }}
    {{- fail (printf "peers.%s must hold [[peer]] blocks only, from `hushwire init-site` or `hushwire init --block-only`" $source) }}
  {{- end }}
  {{- range $peer := $file.peer }}
    {{- range $key := list "name" "public_key" "allowed_ips" }}
      {{- $values := include "hushwire.list" (get $peer $key) | fromJsonArray }}
      {{- if not $values }}
        {{- fail (printf "peers.%s has a [[peer]] without %s" $source $key) }}
      {{- end }}
      {{- range $value := $values }}
        {{- if and (eq $key "public_key") (not (regexMatch "^[A-Za-z0-9+/]{43}=$" $value)) }}
          {{- fail (printf "peers.%s: the public_key of %s is not 44 characters of base64" $source $peer.name) }}
        {{- end }}
        {{- with get $owners $value }}
          {{- fail (printf "%s %s is both in peers.%s and in peers.%s; each peer needs its own" $key $value . $source) }}
        {{- end }}
        {{- $_ := set $owners $value $source }}
      {{- end }}
    {{- end }}
    {{- $peers = append $peers $peer }}
  {{- end }}
{{- end }}
{{- toJson $peers }}
{{- end }}

{{/* This site's replicas as a JSON list, each with its name, its index, and its ports by protocol. */}}
{{- define "hushwire.replicas" -}}
{{- $site := required "set site to the name that you gave to `hushwire init-site`" .Values.site }}
{{- $replicas := list }}
{{- range $peer := include "hushwire.peers" . | fromJsonArray }}
  {{- if regexMatch (printf "^%s-[0-9]+$" $site) $peer.name }}
    {{- /* hushwire listens on the port of the first UDP endpoint, and on each TCP port. */}}
    {{- $udp := list }}
    {{- $tcp := list }}
    {{- range include "hushwire.list" $peer.endpoint | fromJsonArray }}
      {{- $port := splitList ":" . | last | atoi }}
      {{- if not $port }}
        {{- fail (printf "the endpoint %q of %s has no port" . $peer.name) }}
      {{- else if and (eq $.Values.service.type "NodePort") (eq $port 51820) }}
        {{- fail (printf "with NodePort, the endpoint of %s needs a node port of its own, usually from 30000 to 32767" $peer.name) }}
      {{- else if hasPrefix "tcp:" . }}
        {{- $tcp = append $tcp $port }}
      {{- else if not $udp }}
        {{- $udp = list $port }}
      {{- end }}
    {{- end }}
    {{- $ports := dict "UDP" $udp "TCP" (uniq $tcp) }}
    {{- $replicas = dict "name" $peer.name "index" (splitList "-" $peer.name | last) "ports" $ports | append $replicas }}
  {{- end }}
{{- end }}
{{- if not $replicas }}
  {{- fail (printf "peers has no block named %s-0: add --set-file peers.%s=%s.toml" $site $site $site) }}
{{- end }}
{{- toJson $replicas }}
{{- end }}

{{/* The networks for [filter], as a JSON list. */}}
{{- define "hushwire.networks" -}}
{{- $networks := list }}
{{- range include "hushwire.peers" . | fromJsonArray }}
  {{- $address := include "hushwire.list" .allowed_ips | fromJsonArray | first }}
  {{- if contains "." $address }}
    {{- $networks = regexReplaceAll "[0-9]+(/[0-9]+)?$" $address "0/24" | append $networks }}
  {{- else }}
    {{- /* An address in another notation gets no default. */}}
    {{- with regexFind "^([0-9a-f]+:){1,4}:" $address }}
      {{- if regexMatch "::([0-9a-f]+:){0,3}[0-9a-f]+(/128)?$" $address }}
        {{- $networks = printf "%s/64" . | append $networks }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- .Values.network | default (uniq $networks) | toJson }}
{{- end }}

{{- define "hushwire.config" -}}
[filter]
allow = ["tcp/9094", "udp/9094", "icmp"]
{{- with include "hushwire.networks" . | fromJsonArray }}
network = {{ toJson . }}
{{- end }}
strict = {{ toJson .Values.strict }}
{{- if and .Values.podMonitor.enabled (not (default "" .Values.extraConfig | fromToml).metrics) }}

[metrics]
listen = ":9586"
{{- end }}
{{- with .Values.extraConfig }}

{{ trim . }}
{{- end }}
{{ include "hushwire.blocks" . }}
{{- end }}
