# Waits until each sidecar of a site runs with the chart's ConfigMap, and with its key in the Secret. A kubelet can take two
# minutes to deliver a change. The ConfigMap must have the peer blocks of each FILE. This changes nothing.
#
# Run it with bash. It needs kubectl and hushwire, and a context with Alertmanager's namespace. --name is the chart's `name`.
# shellcheck shell=bash
set -euo pipefail

readonly USAGE='usage: bash wait-for-sidecars.sh [--name NAME] [--timeout SECONDS] CONTEXT [FILE...]'
name=hushwire timeout=300

main() {
  local selector missing
  while [[ ${1-} == -* ]]; do
    case $1 in
      --name) name=${2:?$USAGE} ;;
      --timeout) timeout=${2:?$USAGE} ;;
      *) fail "$USAGE" ;;
    esac
    shift 2
  done
  [[ -n ${1-} && $timeout =~ ^[0-9]+$ ]] || fail "$USAGE"
  context=$1
  shift
  for file; do [[ -s $file ]] || fail "$file is missing or empty: run this beside the sites' files"; done
  command -v hushwire >/dev/null || fail 'hushwire is not installed on this machine'
  # shellcheck disable=SC2016 # a Go template
  selector=$(k get "service/$name-pods" -o 'go-template={{range $key, $value := .spec.selector}}{{$key}}={{$value}},{{end}}')
  [[ -n $selector ]] || fail "the Service $name-pods selects no pods: update the chart"

  until missing=$(first_unmet_condition "${selector%,}" "$@"); do
    ((SECONDS < timeout)) || fail "$context is not ready after $timeout s: $missing"
    sleep 2
  done
  echo "all sidecars of $context have reloaded"
}

# first_unmet_condition SELECTOR FILE...: prints it, and fails. Succeeds if there is none.
first_unmet_condition() {
  local config file hash pods pod key status
  # The dot keeps the final newline, which counts for the hash.
  config=$(k get "configmap/$name" -o 'jsonpath={.data.hushwire\.toml}.') || unmet "cannot read the ConfigMap $name"
  for file in "${@:2}"; do
    [[ $(without_spaces <<<"$config") == *"$(without_spaces <"$file")"* ]] || unmet "the ConfigMap lacks the blocks of $file; update the chart"
  done
  hash=$(printf %s "${config%.}" | config_hash)

  pods=$(k get pods --selector "$1" --field-selector status.phase=Running -o 'jsonpath={.items[*].metadata.name}') || pods=''
  [[ -n $pods ]] || unmet "no running pod has the labels $1"
  for pod in $pods; do
    key=$(k get "secret/$name" -o "jsonpath={.data.${pod##*-}\.private\.key}" | base64 --decode | hushwire pubkey 2>/dev/null) ||
      unmet "the Secret $name has no valid ${pod##*-}.private.key; update the Secret"
    status=$(k exec "$pod" -c hushwire -- /hushwire status --json 2>/dev/null) || status=''
    # The first key in the status is the pod's own.
    [[ $status =~ \"hash\":\ ${hash}[^0-9] && $(grep --max-count 1 '"public_key"' <<<"$status") == *"$key"* ]] ||
      unmet "$pod has not reloaded; see \`kubectl --context $context logs $pod -c hushwire\`"
  done
}

# Prints the hash that `hushwire status` shows for the text on standard input: the low 48 bits of FNV-1a.
config_hash() {
  local byte hash=$((0x9ce484222325))
  for byte in $(od -An -v -tu1); do
    hash=$((hash ^ byte))
    hash=$(((hash * 0x1b3 + ((hash & 0xff) << 40)) & 0xffffffffffff))
  done
  echo "$hash"
}

# The chart trims each file, and drops what Windows editors add.
without_spaces() {
  LC_ALL=C tr -cd '[:graph:]'
}

k() {
  kubectl --context "$context" "$@"
}

unmet() {
  echo "$1"
  exit 1
}

fail() {
  echo "$1" >&2
  exit 1
}

main "$@"
