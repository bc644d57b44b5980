# Alert rules for Prometheus: rule_files: [alerts.yml]. docs/operations/monitoring.md says what to do about each of them.
groups:
  - name: bruit
    rules:
      - alert: BruitNodeUnhealthy
        expr: bruit_healthy == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is no healthy member of its cluster'
          description: 'Its /healthz says why. A node that has just started, or that leaves, is not healthy for a moment.'

      - alert: BruitMemberDead
        expr: max by (job) (bruit_members{state="dead"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} members of {{ $labels.job }} have been dead for ten minutes'
          description: 'The status page of any member lists them. Members that are gone for good can be removed with forget.'

      - alert: BruitClusterSplit
        expr: max by (job) (bruit_members{state="alive"}) - min by (job) (bruit_members{state="alive"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The members of {{ $labels.job }} do not all list the same cluster'
          description: 'Some list {{ $value }} members fewer than others. Either the network between them is cut, or some have another key or label.'

      - alert: BruitViewsDiffer
        expr: bruit_views > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has met {{ $value }} different lists of members'
          description: 'Lists differ for seconds while members come and go. If they stay different, packets between some members are lost.'

      - alert: BruitNodeSlow
        expr: bruit_health_score >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} misses the answers of others'
          description: 'Its own link or processor is overloaded, so it suspects others more slowly. The others are probably well.'

      - alert: BruitBehind
        expr: sum by (job, instance) (bruit_behind) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has been behind with shared data for ten minutes'
          description: '{{ $value }} broadcasts, writes or events exist elsewhere and have not arrived.'

      - alert: BruitEventsDropped
        expr: increase(bruit_events_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: 'The program at {{ $labels.instance }} is too slow for its events'
          description: '{{ $value }} events were dropped in ten minutes: a handler takes too long, or inbox_capacity is too small.'

      - alert: BruitNoLeader
        expr: max by (job) (bruit_quorum_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The voters of {{ $labels.job }} have no leader'
          description: 'No lock is granted and no agreed key can be written. A majority of the voters has to reach each other.'

      - alert: BruitElections
        expr: max by (job) (increase(bruit_quorum_elections_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: 'The voters of {{ $labels.job }} elect leaders again and again'
          description: '{{ $value }} elections in 15 minutes: a voter is overloaded, or the network between voters loses packets.'

      - alert: BruitForeignPackets
        expr: sum by (job, instance) (rate(bruit_rejected_packets_total{reason=~"key|tag"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} gets packets that its keys do not open'
          description: 'A member has another key, or somebody sends forged packets.'
