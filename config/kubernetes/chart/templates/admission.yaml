{{- /*
The operator deletes a StatefulSet whose update an admission policy refuses. So the policies first see the sidecar here, in a
StatefulSet without pods. If they refuse it, Helm creates no ConfigMap, and the stack's guard then refuses its upgrade.
*/}}
{{- with .Values.sidecar }}
{{- $file := trimPrefix "\ufeff" . | fromYaml }}
{{- /* The values of the alertmanager chart, an Alertmanager resource, or those of the stack, also below an umbrella chart. */}}
{{- $specs := list $file $file.spec }}
{{- range values $file | concat (list $file) }}
  {{- if and (kindIs "map" .) (kindIs "map" .alertmanager) }}{{ $specs = append $specs .alertmanager.alertmanagerSpec }}{{ end }}
{{- end }}

{{- /* Only hushwire's entries: the user's own may mount a volume that the operator adds. */}}
{{- $containers := dict }}
{{- $volumes := dict }}
{{- range compact $specs }}
  {{- range list .initContainers .containers .extraInitContainers .extraContainers | compact }}
    {{- range compact . }}{{ $_ := set $containers .name . }}{{ end }}
  {{- end }}
  {{- range or .volumes .extraVolumes list | compact }}{{ $_ := set $volumes .name . }}{{ end }}
{{- end }}
{{- $mounted := list }}
{{- range $name := list "hushwire-launcher" "hushwire" }}
  {{- $container := get $containers $name }}
  {{- if not $container }}
    {{- fail (printf "\nthe value sidecar has no container %s\nPass your file with --set-file sidecar=hushwire-sidecar.yaml" $name) }}
  {{- else if not (default "" $container.image | toString | regexMatch "^[^ ]+$") }}
    {{- fail (printf "\nthe container %s has no valid image\nWrite yours after &image, in hushwire-sidecar.yaml" $name) }}
  {{- end }}
  {{- range $container.volumeMounts }}{{ $mounted = get $volumes .name | append $mounted }}{{ end }}
{{- end }}

{{- $name := printf "%s-admission-check" $.Values.name }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "hushwire.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  replicas: 0
  serviceName: {{ $name }}
  selector:
    matchLabels: {hushwire-check: {{ $name }}}
  template:
    metadata:
      labels: {{ include "hushwire.labels" $ | fromYaml | merge (dict "hushwire-check" $name) | toJson }}
    spec:
      initContainers: [{{ get $containers "hushwire-launcher" | toJson }}]
      containers: [{{ get $containers "hushwire" | toJson }}]
      volumes: {{ compact $mounted | uniq | toJson }}
{{- end }}
