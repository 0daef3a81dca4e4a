# Tests of config/prometheus/alerts.yml: `promtool test rules tests/repository/alerts.yml`.
#
# The tests of faults come first, with the alerts that fire before and after. Those of several clusters and of planned work follow.
rule_files: [../../config/prometheus/alerts.yml]
evaluation_interval: 15s

tests:
  - name: a machine that does not answer
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", instance="machine1"}', values: "1x80" }
      - { series: 'up{job="hushwire", instance="machine2"}', values: "1x19 0x60" }
      # Another job is no concern of these rules.
      - { series: 'up{job="node", instance="machine1"}', values: "0x80" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 10m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="HushwireDown", alertstate="firing", severity="warning", job="hushwire", instance="machine2"}
            value: 1

  - name: a machine without its interface
    interval: 15s
    input_series:
      - { series: 'hushwire_overlay_attached{instance="machine1"}', values: "1x80" }
      # It is away for a minute, and later for good. A failed scrape does not end the alert.
      - { series: 'hushwire_overlay_attached{instance="machine2"}', values: "1x19 0x3 1x15 0x20 stale 0x20" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 10m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m15s
        exp_samples:
          - labels: ALERTS{alertname="HushwireOverlayNotAttached", alertstate="firing", severity="warning", instance="machine2"}
            value: 1

  - name: a pair without a connection
    interval: 15s
    input_series:
      - { series: 'hushwire_pair_up{instance="m1:9586", peer="machine2", pair="machine1 and machine2"}', values: "1x19 0x20 1x20" }
      - { series: 'hushwire_pair_up{instance="m1:9586", peer="machine3", pair="machine1 and machine3"}', values: "1x80" }
      - { series: 'hushwire_peer_up{instance="m1:9586", peer="machine2"}', values: "1x19 0x20 1x20" }
      - { series: 'hushwire_peer_up{instance="m1:9586", peer="machine3"}', values: "1x80" }
      - { series: 'hushwire_peer_trouble{instance="m1:9586", peer="machine2", trouble="deaf"}', values: "0x19 1x20 0x20" }
      - { series: 'hushwire_peer_trouble{instance="m1:9586", peer="machine2", trouble="silent"}', values: "0x80" }
      # The other machine reports the same, until it cannot be scraped.
      - { series: 'hushwire_pair_up{instance="m2:9586", peer="machine1", pair="machine1 and machine2"}', values: "1x19 0x10 stale" }
      - { series: 'hushwire_peer_up{instance="m2:9586", peer="machine1"}', values: "1x19 0x10 stale" }
    alert_rule_test:
      - { alertname: HushwirePeerDown, eval_time: 9m }
      - alertname: HushwirePeerDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, pair: machine1 and machine2 }
            exp_annotations:
              summary: The tunnel between two machines is down.
              description: >-
                No packets pass between machine1 and machine2. m1:9586 reports the cause "deaf". Unless a third member
                relays their gossip, expect duplicate notifications.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirepeerdown
      - { alertname: HushwirePeerDown, eval_time: 10m30s }
    promql_expr_test:
      - { expr: 'ALERTS{alertname!="HushwirePeerDown"}', eval_time: 10m }

  - name: a failed scrape does not end the alert for a tunnel
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x23 0 1x10" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m2"}', values: "0x23 stale 0x10" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m2", pair="m1 and m2"}', values: "0x23 stale 0x10" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - labels: ALERTS{alertname="HushwirePeerDown", alertstate="firing", severity="warning", job="hushwire", pair="m1 and m2"}
            value: 1

  - name: a machine that waits for its network
    interval: 15s
    input_series:
      - { series: 'hushwire_pair_up{instance="machine1", peer="machine2", pair="machine1 and machine2"}', values: "0x40 1x40" }
      - { series: 'hushwire_pair_up{instance="machine1", peer="machine3", pair="machine1 and machine3"}', values: "0x40 1x40" }
      - { series: 'hushwire_peer_trouble{instance="machine1", peer="machine2", trouble="no_route"}', values: "1x40 0x40" }
      - { series: 'hushwire_peer_trouble{instance="machine1", peer="machine3", trouble="no_route"}', values: "1x40 0x40" }
      # This one has a network, and lacks one route.
      - { series: 'hushwire_pair_up{instance="machine4", peer="machine2", pair="machine2 and machine4"}', values: "0x80" }
      - { series: 'hushwire_pair_up{instance="machine4", peer="machine3", pair="machine3 and machine4"}', values: "1x80" }
      - { series: 'hushwire_peer_trouble{instance="machine4", peer="machine2", trouble="no_route"}', values: "1x80" }
      - { series: 'hushwire_peer_trouble{instance="machine4", peer="machine3", trouble="no_route"}', values: "0x80" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="HushwirePeerDown", alertstate="firing", severity="warning", pair="machine2 and machine4"}
            value: 1

  - name: a problem of a peer that is up
    interval: 15s
    input_series:
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine2"}', values: "1x80" }
      - { series: 'hushwire_peer_trouble{instance="machine1", peer="machine2", trouble="key_in_use_at"}', values: "0x19 1x60" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 9m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="HushwirePeerTrouble", alertstate="firing", severity="warning", instance="machine1", peer="machine2", trouble="key_in_use_at"}
            value: 1

  - name: failed scrapes neither delay nor end the alert for a problem of a peer
    interval: 30s
    input_series:
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine2"}', values: "1x3 stale 1x4 stale 1x4" }
      - { series: 'hushwire_peer_trouble{instance="machine1", peer="machine2", trouble="key_in_use_at"}', values: "1x3 stale 1x4 stale 1x4" }
    promql_expr_test:
      # It has fired at each evaluation of the last four minutes.
      - expr: count_over_time(ALERTS{alertstate="firing"}[3m59s])
        eval_time: 7m
        exp_samples:
          - labels: '{alertname="HushwirePeerTrouble", alertstate="firing", severity="warning", instance="machine1", peer="machine2", trouble="key_in_use_at"}'
            value: 16

  - name: lost datagrams
    interval: 15s
    input_series:
      # A tenth is lost from machine2, and a thousandth of a large transfer from machine3.
      - { series: 'hushwire_peer_lost_datagrams_total{instance="machine1", peer="machine2"}', values: "0+5x100" }
      - { series: 'hushwire_peer_received_packets_total{instance="machine1", peer="machine2"}', values: "0+50x100" }
      - { series: 'hushwire_peer_lost_datagrams_total{instance="machine1", peer="machine3"}', values: "0+50x100" }
      - { series: 'hushwire_peer_received_packets_total{instance="machine1", peer="machine3"}', values: "0+50000x100" }
      # One datagram a minute from a machine without traffic.
      - { series: 'hushwire_peer_lost_datagrams_total{instance="machine1", peer="machine4"}', values: "0+0.25x100" }
      - { series: 'hushwire_peer_received_packets_total{instance="machine1", peer="machine4"}', values: "0x100" }
    alert_rule_test:
      - alertname: HushwireDatagramsLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: machine1, peer: machine2 }
            exp_annotations:
              summary: The path between two machines has packet loss.
              description: 0.33 datagrams per second are lost from machine2 to machine1.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwiredatagramslost
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="HushwireDatagramsLost", alertstate="firing", severity="warning", instance="machine1", peer="machine2"}
            value: 1

  - name: another file on one machine
    interval: 15s
    input_series:
      - { series: 'hushwire_settings_hash{job="hushwire", instance="machine1"}', values: "187763761252397x100" }
      - { series: 'hushwire_settings_hash{job="hushwire", instance="machine2"}', values: "187763761252397x20 187763761252396x80" }
      - { series: 'hushwire_settings_hash{job="office", instance="machine3"}', values: "1x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 19m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples:
          - labels: ALERTS{alertname="HushwireConfigInconsistent", alertstate="firing", severity="warning", job="hushwire"}
            value: 1

  - name: the same settings in another layout
    interval: 1m
    input_series:
      - { series: 'hushwire_config_hash{job="hushwire", namespace="layout", instance="machine1"}', values: "1x30" }
      - { series: 'hushwire_config_hash{job="hushwire", namespace="layout", instance="machine2"}', values: "2x30" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="layout", instance="machine1"}', values: "7x30" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="layout", instance="machine2"}', values: "7x30" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 25m }

  - name: an alertmanager.yml that has reached only one member
    interval: 1m
    input_series:
      # A failed scrape does not end the alert.
      - { series: 'alertmanager_config_hash{hushwire_config="a", instance="machine1:9093"}', values: "1x4 2x20 stale 2x13" }
      - { series: 'alertmanager_config_hash{hushwire_config="a", instance="machine2:9093"}', values: "1x40" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberConfigInconsistent", alertstate="firing", severity="warning", hushwire_config="a"}
            value: 1

  - name: an alertmanager.yml that differs during a slow rollout, or on purpose
    interval: 1m
    input_series:
      # One machine every 15 minutes.
      - { series: 'alertmanager_config_hash{hushwire_config="slow", instance="machine1:9093"}', values: "1x4 2x60" }
      - { series: 'alertmanager_config_hash{hushwire_config="slow", instance="machine2:9093"}', values: "1x19 2x45" }
      - { series: 'alertmanager_config_hash{hushwire_config="slow", instance="machine3:9093"}', values: "1x34 2x30" }
      - { series: 'alertmanager_config_hash{hushwire_config="slow", instance="machine4:9093"}', values: "1x49 2x15" }
      # Another cluster, two Kubernetes sites with a VM, and Alertmanagers without hushwire.
      - { series: 'alertmanager_config_hash{hushwire_config="other", instance="machine1:9193"}', values: "3x65" }
      - { series: 'alertmanager_config_hash{hushwire_config="sites", instance="west", pod="am-0"}', values: "4x65" }
      - { series: 'alertmanager_config_hash{hushwire_config="sites", instance="east", pod="am-0"}', values: "5x65" }
      - { series: 'alertmanager_config_hash{hushwire_config="sites", instance="vm"}', values: "6x65" }
      - { series: 'alertmanager_config_hash{instance="neighbour1"}', values: "7x65" }
      - { series: 'alertmanager_config_hash{instance="neighbour2"}', values: "8x65" }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[65m])', eval_time: 64m }

  - name: a file with errors
    interval: 15s
    input_series:
      - { series: 'hushwire_config_last_reload_successful{instance="machine1"}', values: "1x100" }
      - { series: 'hushwire_config_last_reload_successful{instance="machine2"}', values: "1x20 0x80" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 19m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 21m
        exp_samples:
          - labels: ALERTS{alertname="HushwireFailedReload", alertstate="firing", severity="warning", instance="machine2"}
            value: 1

  - name: a broken TCP fallback
    interval: 15s
    input_series:
      # machine3 is down, which is another alert.
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine2"}', values: "1x100" }
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine3"}', values: "0x100" }
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine4"}', values: "1x100" }
      - { series: 'hushwire_peer_tcp_fallback_up{instance="machine1", peer="machine2"}', values: "0x100" }
      - { series: 'hushwire_peer_tcp_fallback_up{instance="machine1", peer="machine3"}', values: "0x100" }
      - { series: 'hushwire_peer_tcp_fallback_up{instance="machine1", peer="machine4"}', values: "1x20 0x20 1x60" }
    promql_expr_test:
      - expr: ALERTS{alertname="HushwireTcpFallbackDown", alertstate="firing"}
        eval_time: 22m
        exp_samples:
          - labels: ALERTS{alertname="HushwireTcpFallbackDown", alertstate="firing", severity="warning", instance="machine1", peer="machine2"}
            value: 1

  - name: a peer that stays on the TCP fallback
    interval: 15s
    input_series:
      # One scrape of machine2's series fails. machine3 is down, and UDP to machine4 returns.
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine2"}', values: "1x40 stale 1x60" }
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine3"}', values: "0x100" }
      - { series: 'hushwire_peer_up{instance="machine1", peer="machine4"}', values: "1x100" }
      - { series: 'hushwire_peer_by_tcp{instance="machine1", peer="machine2"}', values: "0x7 1x32 stale 1x60" }
      - { series: 'hushwire_peer_by_tcp{instance="machine1", peer="machine3"}', values: "1x100" }
      - { series: 'hushwire_peer_by_tcp{instance="machine1", peer="machine4"}', values: "1x50 0x50" }
    promql_expr_test:
      - expr: ALERTS{alertname="HushwirePeerOnTcpFallback", alertstate="firing"}
        eval_time: 16m
        exp_samples: []
      - expr: ALERTS{alertname="HushwirePeerOnTcpFallback", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="HushwirePeerOnTcpFallback", alertstate="firing", severity="warning", instance="machine1", peer="machine2"}
            value: 1

  - name: a crash every two minutes
    interval: 2m
    input_series:
      # The file changes once meanwhile.
      - { series: 'process_start_time_seconds{job="hushwire", instance="machine1"}', values: "0x9 1200x20" }
      - { series: 'process_start_time_seconds{job="hushwire", instance="machine2"}', values: "0+120x30" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="machine1"}', values: "1x9 2x20" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="machine2"}', values: "1x9 2x20" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 29m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - labels: ALERTS{alertname="HushwireCrashlooping", alertstate="firing", severity="warning", job="hushwire", instance="machine2"}
            value: 1

  - name: 15 rollouts in half an hour, each loaded by the watch and again by reload
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="hushwire", instance="machine1"}', values: "0+60x30 1800x30" }
      - series: 'hushwire_config_hash{job="hushwire", instance="machine1"}'
        values: "0 1 1 2 2 3 3 4 4 5 5 6 6 7 7 8 8 9 9 10 10 11 11 12 12 13 13 14 14 15x31"
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h }

  - name: refused packets
    interval: 15s
    input_series:
      # One refused ping is no reason for an alert.
      - { series: 'hushwire_firewall_refused_packets_total{instance="machine1", direction="incoming"}', values: "0x20 1x80" }
      - { series: 'hushwire_firewall_refused_packets_total{instance="machine2", direction="incoming"}', values: "0+1x100" }
      # Nor is a mesh VPN that keeps trying the overlay addresses of its peers.
      - { series: 'hushwire_firewall_refused_packets_total{instance="machine3", direction="outgoing"}', values: "0+1x100" }
    alert_rule_test:
      - alertname: HushwirePacketsRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: machine2, direction: incoming }
            exp_annotations:
              summary: The overlay's port filter is rejecting packets.
              description: 0.067 incoming packets per second on machine2 are not allowed by [filter].
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirepacketsrefused
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="HushwirePacketsRefused", alertstate="firing", severity="warning", instance="machine2", direction="incoming"}
            value: 1

  - name: a member outside the overlay
    interval: 15s
    input_series:
      # Neither a short mistake nor another reason fires the alert.
      - { series: 'hushwire_dropped_packets_total{instance="machine1", reason="member_outside_overlay"}', values: "0x20 5x80" }
      - { series: 'hushwire_dropped_packets_total{instance="machine1", reason="no_peer"}', values: "0+1x100" }
      - { series: 'hushwire_dropped_packets_total{instance="machine2", reason="member_outside_overlay"}', values: "0+1x100" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberOutsideOverlay", alertstate="firing", severity="warning", instance="machine2", reason="member_outside_overlay"}
            value: 1

  - name: a member outside the overlay, with a scrape every two minutes
    interval: 2m
    input_series:
      - { series: 'hushwire_dropped_packets_total{instance="machine1", reason="member_outside_overlay"}', values: "0+8x10" }
      - { series: 'hushwire_member_outside_overlay{instance="machine2"}', values: "1x10" }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 11m30s, exp_samples: [{ labels: "{}", value: 2 }] }

  - name: one member leaves the overlay, and then the last one
    interval: 15s
    input_series:
      # machine1's counter stops when its own member leaves too. One scrape of machine2 fails.
      - { series: 'hushwire_dropped_packets_total{instance="machine1", hushwire_config="production", reason="member_outside_overlay"}', values: "0+1x40 40x60" }
      - { series: 'hushwire_member_outside_overlay{instance="machine1", hushwire_config="production"}', values: "0x39 1x40 0x20" }
      - { series: 'hushwire_member_outside_overlay{instance="machine2", hushwire_config="production"}', values: "1x55 stale 1x23 0x20" }
      # Another cluster has the same names. One of its members is outside for only two minutes.
      - { series: 'hushwire_member_outside_overlay{instance="machine1", hushwire_config="staging"}', values: "0x100" }
      - { series: 'hushwire_member_outside_overlay{instance="machine2", hushwire_config="staging"}', values: "0x15 1x7 0x76" }
    alert_rule_test:
      - alertname: HushwireMemberOutsideOverlay
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, instance: machine1, hushwire_config: production, reason: member_outside_overlay }
            exp_annotations:
              summary: An Alertmanager is outside the overlay.
              description: >-
                The Alertmanager on machine1 gossips to another member, which is outside the overlay. Unless strict in
                [filter] blocks that gossip, silences are sent in plaintext.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirememberoutsideoverlay
          - exp_labels: { severity: warning, instance: machine2, hushwire_config: production }
            exp_annotations:
              summary: An Alertmanager is outside the overlay.
              description: >-
                The Alertmanager on machine2 has its gossip port open outside the overlay. Unless strict in [filter]
                blocks that gossip, silences are sent in plaintext.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirememberoutsideoverlay
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberOutsideOverlay", alertstate="firing", severity="warning", instance="machine1", hushwire_config="production"}
            value: 1
          - labels: ALERTS{alertname="HushwireMemberOutsideOverlay", alertstate="firing", severity="warning", instance="machine2", hushwire_config="production"}
            value: 1
      - { expr: ALERTS, eval_time: 23m }

  - name: one of three hosts is cut off
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "3x100" }
      - { series: 'up{job="hushwire", instance="[2001:db8::3]:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="[2001:db8::3]:9586"}', values: "3x100" }
      # A restart costs a member for a minute. Later the cut lasts, and a failed scrape does not end the alert.
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "3x7 2x3 3x27 2x22 stale 2x8 3x20" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="[2001:db8::3]:9093"}', values: "3x39 1x32 3x20" }
      - { series: 'alertmanager_cluster_enabled{job="alertmanager", instance="m1:9093"}', values: "1x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 7m }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMembersMissing", alertstate="firing", severity="critical", job="hushwire", instance="m1:9586"}
            value: 1
          - labels: ALERTS{alertname="HushwireMemberAlone", alertstate="firing", severity="critical", job="hushwire", instance="[2001:db8::3]:9586"}
            value: 1
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 18m30s }

  - name: Alertmanagers that are meant to be alone
    interval: 15s
    input_series:
      # The only member, one beside a machine with `alertmanager = false`, and one without hushwire.
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "1x100" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "1x100" }
      - { series: 'up{job="hushwire", instance="m2:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m2:9586"}', values: "0x100" }
      - { series: 'alertmanager_cluster_enabled{job="alertmanager", instance="m2:9093"}', values: "0x100" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m3:9093"}', values: "1x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m }

  - name: two sites are apart, and Prometheus scrapes one
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", namespace="alerting", pod="am-0", container="hushwire", instance="west-0"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", namespace="alerting", pod="am-0", container="hushwire", instance="west-0"}', values: "4x100" }
      # The pod is replaced during the cut, and gets another address.
      - { series: 'alertmanager_cluster_members{job="stack", namespace="alerting", pod="am-0", container="alertmanager", instance="10.244.1.5:9093"}', values: "4x19 2x12 stale" }
      - { series: 'alertmanager_cluster_members{job="stack", namespace="alerting", pod="am-0", container="alertmanager", instance="10.244.1.9:9093"}', values: "_x35 2x60" }
      # A healthy cluster in another namespace has the same pod names.
      - { series: 'up{job="hushwire", namespace="team", pod="am-0", container="hushwire", instance="west-0"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", namespace="team", pod="am-0", container="hushwire", instance="west-0"}', values: "5x100" }
      - { series: 'alertmanager_cluster_members{job="stack", namespace="team", pod="am-0", container="alertmanager", instance="10.244.1.7:9093"}', values: "5x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 9m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMembersMissing", alertstate="firing", severity="critical", job="hushwire", namespace="alerting", pod="am-0", container="hushwire", instance="west-0"}
            value: 1

  - name: a pod whose sidecar cannot start
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", namespace="alerting", pod="am-0", container="hushwire", instance="west-0"}', values: "0x100" }
      - { series: 'alertmanager_cluster_enabled{job="stack", namespace="alerting", pod="am-0", container="alertmanager", instance="10.244.1.5:9093"}', values: "0x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberAlone", alertstate="firing", severity="critical", job="hushwire", namespace="alerting", pod="am-0", container="hushwire", instance="west-0"}
            value: 1

  - name: an Alertmanager that is scraped under another name
    interval: 15s
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "2x100" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="localhost:9093"}', values: "2x100" }
      - { series: 'up{job="hushwire", instance="m2:9586"}', values: "1x100" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m2:9586"}', values: "2x100" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m2:9093"}', values: "2x100" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberNotMonitored", alertstate="firing", severity="warning", job="hushwire", instance="m1:9586"}
            value: 1

  - name: two clusters in Kubernetes, each with its own file
    interval: 15s
    input_series:
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="a", hushwire_config="hushwire", instance="west-0"}', values: "1x100" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="a", hushwire_config="hushwire", instance="west-1"}', values: "1x100" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="a", hushwire_config="second", instance="west-0"}', values: "2x100" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="b", hushwire_config="hushwire", instance="west-0"}', values: "3x100" }
      - { series: 'hushwire_settings_hash{job="hushwire", namespace="b", hushwire_config="hushwire", instance="west-1"}', values: "4x100" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="HushwireConfigInconsistent", alertstate="firing", severity="warning", job="hushwire", namespace="b", hushwire_config="hushwire"}
            value: 1

  - name: two clusters with the same addresses, of which one lacks a member
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="10.99.0.1:9586", hushwire_config="production"}', values: "1x30" }
      - { series: 'hushwire_settings_hash{job="hushwire", instance="10.99.0.1:9586", hushwire_config="production"}', values: "1x30" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="10.99.0.1:9586", hushwire_config="production"}', values: "3x30" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="10.99.0.1:9093", hushwire_config="production"}', values: "3x30" }
      - { series: 'up{job="hushwire", instance="10.99.0.1:9586", hushwire_config="staging"}', values: "1x30" }
      - { series: 'hushwire_settings_hash{job="hushwire", instance="10.99.0.1:9586", hushwire_config="staging"}', values: "2x30" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="10.99.0.1:9586", hushwire_config="staging"}', values: "2x30" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="10.99.0.1:9093", hushwire_config="staging"}', values: "2x19 1x10" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 19m }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 26m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberAlone", alertstate="firing", severity="critical", job="hushwire", instance="10.99.0.1:9586", hushwire_config="staging"}
            value: 1

  - name: only hushwire's target has the cluster's label
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586", hushwire_config="production"}', values: "1x10" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "1x10" }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="HushwireMemberAlone", alertstate="firing", severity="critical", job="hushwire", instance="m1:9586", hushwire_config="production"}
            value: 1

  - name: clusters with the same names, each with its own tunnel
    interval: 1m
    input_series:
      # A healthy cluster.
      - { series: 'hushwire_peer_up{namespace="a", hushwire_config="first", instance="west-0", peer="west-1"}', values: "1x20" }
      - { series: 'hushwire_pair_up{namespace="a", hushwire_config="first", instance="west-0", peer="west-1", pair="west-0 and west-1"}', values: "1x20" }
      # These two tunnels are down, for different reasons.
      - { series: 'hushwire_peer_up{namespace="a", hushwire_config="second", instance="west-0", peer="west-1"}', values: "0x20" }
      - { series: 'hushwire_pair_up{namespace="a", hushwire_config="second", instance="west-0", peer="west-1", pair="west-0 and west-1"}', values: "0x20" }
      - { series: 'hushwire_peer_trouble{namespace="a", hushwire_config="second", instance="west-0", peer="west-1", trouble="deaf"}', values: "1x20" }
      - { series: 'hushwire_peer_up{namespace="b", hushwire_config="second", instance="west-0", peer="west-1"}', values: "0x20" }
      - { series: 'hushwire_pair_up{namespace="b", hushwire_config="second", instance="west-0", peer="west-1", pair="west-0 and west-1"}', values: "0x20" }
      - { series: 'hushwire_peer_trouble{namespace="b", hushwire_config="second", instance="west-0", peer="west-1", trouble="silent"}', values: "1x20" }
      - { series: 'hushwire_peer_tcp_fallback_up{namespace="b", hushwire_config="second", instance="west-0", peer="west-1"}', values: "0x20" }
      - { series: 'hushwire_peer_by_tcp{namespace="b", hushwire_config="second", instance="west-0", peer="west-1"}', values: "1x20" }
      # This machine waits for its network.
      - { series: 'hushwire_peer_up{namespace="b", hushwire_config="first", instance="west-0", peer="west-1"}', values: "0x20" }
      - { series: 'hushwire_peer_trouble{namespace="b", hushwire_config="first", instance="west-0", peer="west-1", trouble="no_route"}', values: "1x20" }
    alert_rule_test:
      - alertname: HushwirePeerDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, namespace: a, hushwire_config: second, pair: west-0 and west-1 }
            exp_annotations:
              summary: The tunnel between two machines is down.
              description: >-
                No packets pass between west-0 and west-1. west-0 reports the cause "deaf". Unless a third member
                relays their gossip, expect duplicate notifications.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirepeerdown
          - exp_labels: { severity: warning, namespace: b, hushwire_config: second, pair: west-0 and west-1 }
            exp_annotations:
              summary: The tunnel between two machines is down.
              description: >-
                No packets pass between west-0 and west-1. west-0 reports the cause "silent". Unless a third member
                relays their gossip, expect duplicate notifications.
              runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwirepeerdown
    promql_expr_test:
      - { expr: 'ALERTS{alertname!="HushwirePeerDown"}', eval_time: 20m }

  - name: three machines rotate their keys, with a minute for each step
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="hushwire", instance="m1:9586"}', values: "0+60x7 420x52" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="m1:9586"}', values: "1 2 2 3+1x4 7x52" }
    promql_expr_test: &no_alert
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 1h }

  - name: many machines rotate their keys, with a rollout every two minutes for an hour
    interval: 2m
    input_series:
      - { series: 'process_start_time_seconds{job="hushwire", instance="m1:9586"}', values: "0+120x30" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="m1:9586"}', values: "1+1x30" }
    promql_expr_test: *no_alert

  - name: an upgrade, its rollback and further restarts, all with the same file
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="hushwire", instance="m1:9586"}', values: "0+60x7 420x52" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="m1:9586"}', values: "1x60" }
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1 0 1 1 0 1x55" }
    promql_expr_test: *no_alert

  - name: a new preshared key in two slow rollouts, the first with a typo
    interval: 1m
    input_series:
      - { series: 'hushwire_config_hash{job="hushwire", instance="m1:9586"}', values: "1x9 2x14 3x35" }
      - { series: 'hushwire_settings_hash{job="hushwire", instance="m1:9586"}', values: "1x9 2x14 3x35" }
      - { series: 'hushwire_config_hash{job="hushwire", instance="m2:9586"}', values: "1x21 2x14 3x23" }
      - { series: 'hushwire_settings_hash{job="hushwire", instance="m2:9586"}', values: "1x21 2x14 3x23" }
      - { series: 'hushwire_config_last_reload_successful{job="hushwire", instance="m1:9586"}', values: "1x4 0x4 1x50" }
    promql_expr_test: *no_alert

  - name: a second and a third machine are added, each within three minutes
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x60" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "1x9 2x19 3x30" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "1x12 2x19 3x27" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m2"}', values: "_x10 0x2 1x47" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m2", pair="m1 and m2"}', values: "_x10 0x2 1x47" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m3"}', values: "_x30 0x2 1x27" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m3", pair="m1 and m3"}', values: "_x30 0x2 1x27" }
    promql_expr_test: *no_alert

  - name: the third and the second machine are removed, each within four minutes
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x60" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "3x13 2x19 1x26" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "3x9 2x19 1x30" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m3"}', values: "1x9 0x3 stale" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m3", pair="m1 and m3"}', values: "1x9 0x3 stale" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m2"}', values: "1x29 0x3 stale" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m2", pair="m1 and m2"}', values: "1x29 0x3 stale" }
      - { series: 'up{job="hushwire", instance="m2:9586"}', values: "1x29 0x3 stale" }
    promql_expr_test: *no_alert

  - name: a key is revoked within four minutes
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x60" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "2x60" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "2x9 1x3 2x46" }
      - { series: 'hushwire_peer_up{job="hushwire", instance="m1:9586", peer="m2"}', values: "1x9 0x3 1x46" }
      - { series: 'hushwire_pair_up{job="hushwire", instance="m1:9586", peer="m2", pair="m1 and m2"}', values: "1x9 0x3 1x46" }
      - { series: 'hushwire_peer_tcp_fallback_up{job="hushwire", instance="m1:9586", peer="m2"}', values: "1x9 0x4 1x45" }
    promql_expr_test: *no_alert

  - name: a rolling restart of three containers, each of which is away for two minutes
    interval: 1m
    input_series:
      - { series: 'up{job="hushwire", instance="m1:9586"}', values: "1x60" }
      - { series: 'hushwire_configured_members{job="hushwire", instance="m1:9586"}', values: "3x60" }
      - { series: 'alertmanager_cluster_members{job="alertmanager", instance="m1:9093"}', values: "3x9 stale _ 3 3 2 2 3 3 2 2 3x40" }
      - { series: 'hushwire_overlay_attached{job="hushwire", instance="m1:9586"}', values: "1x9 0 0 1x48" }
    promql_expr_test: *no_alert
