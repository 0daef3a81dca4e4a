#!/bin/sh
# `helm test`: fails unless the Services have their ports, this site has one pod for each of its peer blocks, and each pod
# sees all members on the overlay.
#
# $PORTS is a list of SERVICE:NUMBER/PROTOCOL. $SERVICE resolves to the pods. $MEMBERS is a list of NAME=ADDRESS.
status=0
fail() {
  echo "$*"
  status=1
}

# The kubelet sets a variable for each port of each Service, so this needs no access to the API server.
for port in $PORTS; do
  variable=$(echo "$port" | sed 's/:/_port_/' | tr 'a-z/-' 'A-Z__')
  env | grep -q "^$variable=" || fail "the Service ${port%:*} lacks the port ${port#*:}: upgrade again," \
    'with --force in Helm 3, or with --server-side=true in Helm 4'
done

pods=$(nslookup "$SERVICE" | sed -n 's/^Address: //p' | sort -u)
count=$(echo "$pods" | wc -w)
[ "$count" = "$REPLICAS" ] || fail "podSelector matches $count pods, but this site has $REPLICAS peer blocks"
for pod in $pods; do
  case $pod in *:*) pod=[$pod] ;; esac
  if ! cluster=$(wget -T 10 -qO- "http://$pod:9093$ROUTE_PREFIX/api/v2/status"); then
    fail "the Alertmanager at $pod does not respond"
    continue
  fi
  for member in $MEMBERS; do
    case $cluster in
      *"\"address\":\"${member#*=}:"* | *"\"address\":\"[${member#*=}]:"*) echo "$pod sees ${member%=*}" ;;
      *) fail "$pod does not see ${member%=*}" ;;
    esac
  done
done
exit $status
