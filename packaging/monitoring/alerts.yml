# Prometheus alert rules. Load them with `rule_files: [alerts.yml]`; see docs/operations/monitoring.md.
groups:
  - name: bruit
    rules:
      - alert: BruitNodeUnhealthy
        expr: bruit_healthy == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is unhealthy'
          description: 'Its /healthz response gives the reason. Nodes are briefly unhealthy while they start or leave.'

      - alert: BruitProblem
        expr: bruit_problem == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} fails the health check {{ $labels.check }}'
          description: 'Its /health response and `bruit doctor` give the cause and a remedy.'

      - alert: BruitCertificateExpires
        expr: bruit_certificate_expiry_timestamp_seconds - time() < 3 * 86400 and on (job, instance) bruit_problem{check="certificate"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The certificate in the option {{ $labels.option }} of {{ $labels.instance }} has less than three days left'
          description: 'Renew it. A renewed identity applies after a restart, and a TLS certificate from the next connection.'

      - alert: BruitMemberDead
        expr: max by (job) (bruit_members{state="dead"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} members of {{ $labels.job }} have been dead for ten minutes'
          description: 'The status page of any member lists them. Remove members that will not return with `bruit forget`.'

      - alert: BruitClusterSplit
        expr: max by (job) (bruit_members{state="alive"}) - min by (job) (bruit_members{state="alive"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Members of {{ $labels.job }} disagree about the cluster size'
          description: 'Some see {{ $value }} fewer live members than others. Look for a network partition, or a mismatched key or cluster label.'

      - alert: BruitViewsDiffer
        expr: bruit_views > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has seen {{ $value }} different member lists'
          description: 'Lists differ for a few seconds during joins and departures. A lasting difference indicates packet loss between members.'

      - alert: BruitNodeSlow
        expr: bruit_health_score >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is missing probe replies'
          description: 'Its own network or CPU is probably overloaded, so it has slowed its failure detection.'

      - alert: BruitBehind
        expr: sum by (job, instance) (bruit_behind) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has had replication lag for ten minutes'
          description: '{{ $value }} broadcasts, writes or events from other members have not arrived.'

      - alert: BruitEventsDropped
        expr: increase(bruit_events_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is dropping events'
          description: '{{ $value }} events were dropped in ten minutes. Speed up the event handler, or raise inbox_capacity.'

      - alert: BruitNoLeader
        expr: max by (job) (bruit_quorum_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The voters of {{ $labels.job }} have no leader'
          description: 'Locks and writes to agreed keys are unavailable. Restore connectivity among a majority of the voters.'

      - alert: BruitElections
        expr: max by (job) (increase(bruit_quorum_elections_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: 'The voters of {{ $labels.job }} keep electing new leaders'
          description: '{{ $value }} elections in 15 minutes. Look for an overloaded voter, or packet loss between voters.'

      - alert: BruitForeignPackets
        expr: sum by (job, instance) (rate(bruit_rejected_packets_total{reason=~"key|tag"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} receives packets that fail authentication'
          description: 'A member uses a different key, or the packets are forged.'
