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
  - name: overload, a reported problem, and a certificate that expires in a day
    interval: 1m
    input_series:
      - {series: 'forebay_master_admission_delay_seconds{instance="m1"}', values: 4x15}
      - {series: 'forebay_worker_admission_delay_seconds{instance="w1"}', values: 0x15}
      - {series: 'forebay_master_problems{instance="m1"}', values: 1x15}
      - {series: 'forebay_certificate_expiry_timestamp_seconds{instance="soon"}', values: 86400x15}
      - {series: 'forebay_certificate_expiry_timestamp_seconds{instance="later"}', values: 8640000x15}
    promql_expr_test:
      - expr: sum by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="ForebayOverloaded", instance="m1"}', value: 1}
          - {labels: '{alertname="ForebayUnhealthy", instance="m1"}', value: 1}
          - {labels: '{alertname="ForebayCertificateExpiring", instance="soon"}', value: 1}
