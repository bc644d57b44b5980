# promtool test rules alerts_test.yml: each alert fires when it should, and a healthy cluster raises none.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - interval: 1m
    name: a healthy cluster raises no alert
    input_series:
      - {series: 'bruit_healthy{job="shop", instance="a"}', values: '1x30'}
      - {series: 'bruit_problem{job="shop", instance="a", check="certificate"}', values: '0x30'}
      - {series: 'bruit_certificate_expiry_timestamp_seconds{job="shop", instance="a", option="http_cert"}', values: '86400x30'}
      - {series: 'bruit_members{job="shop", instance="a", state="alive"}', values: '3x30'}
      - {series: 'bruit_members{job="shop", instance="b", state="alive"}', values: '3x30'}
      - {series: 'bruit_members{job="shop", instance="a", state="dead"}', values: '0x30'}
      - {series: 'bruit_views{job="shop", instance="a"}', values: '1x30'}
      - {series: 'bruit_health_score{job="shop", instance="a"}', values: '0x30'}
      - {series: 'bruit_behind{job="shop", instance="a", of="broadcasts"}', values: '0x30'}
      - {series: 'bruit_quorum_has_leader{job="shop", instance="a"}', values: '1x30'}
      - {series: 'bruit_quorum_elections_total{job="shop", instance="a"}', values: '1x30'}
      - {series: 'bruit_events_dropped_total{job="shop", instance="a"}', values: '0x30'}
      - {series: 'bruit_rejected_packets_total{job="shop", instance="a", reason="key"}', values: '0x30'}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 30m, exp_samples: []}

  - interval: 1m
    name: an unhealthy cluster raises all of them
    input_series:
      - {series: 'bruit_healthy{job="shop", instance="a"}', values: '0x30'}
      - {series: 'bruit_problem{job="shop", instance="a", check="certificate"}', values: '1x30'}
      - {series: 'bruit_certificate_expiry_timestamp_seconds{job="shop", instance="a", option="identity"}', values: '86400x30'}
      - {series: 'bruit_members{job="shop", instance="a", state="alive"}', values: '3x30'}
      - {series: 'bruit_members{job="shop", instance="b", state="alive"}', values: '2x30'}
      - {series: 'bruit_members{job="shop", instance="a", state="dead"}', values: '1x30'}
      - {series: 'bruit_views{job="shop", instance="a"}', values: '2x30'}
      - {series: 'bruit_health_score{job="shop", instance="a"}', values: '8x30'}
      - {series: 'bruit_behind{job="shop", instance="a", of="broadcasts"}', values: '7x30'}
      - {series: 'bruit_quorum_has_leader{job="shop", instance="a"}', values: '0x30'}
      - {series: 'bruit_quorum_elections_total{job="shop", instance="a"}', values: '1+1x30'}
      - {series: 'bruit_events_dropped_total{job="shop", instance="a"}', values: '0+5x30'}
      - {series: 'bruit_rejected_packets_total{job="shop", instance="a", reason="key"}', values: '0+60x30'}
    promql_expr_test:
      - {expr: 'count(count by (alertname) (ALERTS{alertstate="firing"}))', eval_time: 30m, exp_samples: [{value: 12}]}
