#!/bin/sh
# Plays Prometheus: every 5 s, sends all alerts to both members. Until /run/enough exists, each round has a new one.
alerts='{"labels": {"alertname": "Silenced"}}'
count=0
while :; do
  if [ ! -e /run/enough ]; then
    count=$((count + 1))
    echo "Alert$count" >>/run/fired
    alerts="$alerts, {\"labels\": {\"alertname\": \"Alert$count\"}}"
  fi
  curl --silent --parallel --parallel-immediate --max-time 4 --json "[$alerts]" 'http://192.0.2.[1-2]:9093/api/v2/alerts'
  sleep 5
done
