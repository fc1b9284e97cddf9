# Cases for `promtool test rules` that TestPrometheus does not set up on its real cluster.
rule_files: [../alerts.yaml]
tests:
  - name: a learner does not hide a dead voter, and only unevictable data fills a tier
    interval: 1m
    input_series:
      - {series: 'forebay_master_voters{instance="m1"}', values: 3x5}
      - {series: 'forebay_master_voters{instance="m2"}', values: 3x5}
      - {series: 'forebay_master_voters{instance="learner"}', values: 3x5}
      - {series: 'forebay_master_is_voter{instance="m1"}', values: 1x5}
      - {series: 'forebay_master_is_voter{instance="m2"}', values: 1x5}
      - {series: 'forebay_master_is_voter{instance="learner"}', values: 0x5}
      - {series: 'forebay_worker_tier_capacity_bytes{instance="busy"}', values: 100x5}
      - {series: 'forebay_worker_tier_used_bytes{instance="busy"}', values: 99x5}
      - {series: 'forebay_worker_tier_unevictable_bytes{instance="busy"}', values: 0x5}
      - {series: 'forebay_worker_tier_capacity_bytes{instance="pinned"}', values: 100x5}
      - {series: 'forebay_worker_tier_used_bytes{instance="pinned"}', values: 89x5}
      - {series: 'forebay_worker_tier_unevictable_bytes{instance="pinned"}', values: 89x5}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="ForebayMasterDown"}', value: 1}
          - {labels: '{alertname="ForebayTierFull", instance="pinned"}', value: 1}
