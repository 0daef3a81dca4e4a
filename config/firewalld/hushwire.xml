<?xml version="1.0" encoding="utf-8"?>
<zone>
  <short>hushwire</short>
  <description>The overlay of Prometheus Alertmanagers: gossip and ping.</description>
  <!-- A pattern, because firewalld refuses its whole configuration if two zones name the same interface. -->
  <interface name="hush0+"/>
  <port port="9094" protocol="tcp"/>
  <port port="9094" protocol="udp"/>
</zone>
