# Prometheus alerting rules for Forebay. Each alert has a runbook in docs/guide/runbooks.md.
#
# The rules do not depend on job names. If one Prometheus scrapes several clusters, give each
# cluster's targets their own "namespace" or "cluster" label.
groups:
  - name: forebay
    rules:
      - alert: ForebayNoLeader
        expr: |
          max by (cluster, namespace) (max_over_time(forebay_master_serving[1d]))
            unless max by (cluster, namespace) (forebay_master_serving) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No master is serving, so metadata operations wait or fail."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaynoleader
      - alert: ForebayMasterDown
        expr: |
          max by (cluster, namespace) (forebay_master_voters) - sum by (cluster, namespace) (forebay_master_is_voter) > 0
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the masters are down. Another failure may stop the cluster."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaymasterdown
      - alert: ForebayMasterLagging
        expr: |
          forebay_master_applied_index + 100
            < on (cluster, namespace) group_left max by (cluster, namespace) (forebay_master_commit_index offset 1m)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Master {{ $labels.instance }} is more than a minute behind the leader."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaymasterlagging
      - alert: ForebayJournalFailed
        expr: |
          forebay_master_journal_failed == 1
        labels:
          severity: critical
        annotations:
          summary: "Master {{ $labels.instance }} cannot write its journal."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebayjournalfailed
      - alert: ForebayWorkerLost
        expr: |
          forebay_master_workers_lost > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} workers have stopped sending heartbeats."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebayworkerlost
      - alert: ForebayProcessDown
        expr: |
          up == 0 and on (job, instance) max_over_time(forebay_build_info[1d])
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebayprocessdown
      - alert: ForebayStoreFailing
        expr: |
          sum by (cluster, namespace, mount) (rate(forebay_store_requests_total{result=~"unavailable|deadline_exceeded|under_store_error|no_space|unknown|permission_denied|unauthenticated"}[2m]))
            / sum by (cluster, namespace, mount) (rate(forebay_store_requests_total[2m])) > 0.25
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to the under store at {{ $labels.mount }} fail."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaystorefailing
      - alert: ForebayTierFull
        expr: |
          forebay_worker_tier_unevictable_bytes / forebay_worker_tier_capacity_bytes > 0.8
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Tier {{ $labels.tier }} ({{ $labels.medium }}) of worker {{ $labels.instance }} is {{ $value | humanizePercentage }} full of data that it cannot evict."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaytierfull
      - alert: ForebayTierFailed
        expr: |
          forebay_worker_tier_failed == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Tier {{ $labels.tier }} ({{ $labels.medium }}) of worker {{ $labels.instance }} has failed."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaytierfailed
      - alert: ForebayPersistenceStalled
        expr: |
          forebay_master_persisting_age_seconds > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A file has waited {{ $value | humanizeDuration }} to be written to its under store."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaypersistencestalled
      - alert: ForebayCorruptPages
        expr: |
          increase(forebay_worker_corrupt_pages_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Worker {{ $labels.instance }} found cached data with wrong checksums."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaycorruptpages
      - alert: ForebayMetadataSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, le)
            (rate(forebay_master_request_duration_seconds_bucket{operation=~"get_status|create_file"}[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred lookups and creations takes more than a second."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaymetadataslow
      - alert: ForebayGatewayErrors
        expr: |
          sum by (cluster, namespace, instance) (rate(forebay_gateway_s3_requests_total{result=~"5..",result!="501"}[5m]))
              / sum by (cluster, namespace, instance) (rate(forebay_gateway_s3_requests_total[5m])) > 0.05
            or sum by (cluster, namespace, instance) (rate(forebay_gateway_rest_requests_total{result=~"5..",result!="501"}[5m]))
              / sum by (cluster, namespace, instance) (rate(forebay_gateway_rest_requests_total[5m])) > 0.05
            or sum by (cluster, namespace, instance) (rate(forebay_gateway_webhdfs_requests_total{result=~"5..",result!="501"}[5m]))
              / sum by (cluster, namespace, instance) (rate(forebay_gateway_webhdfs_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Gateway {{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaygatewayerrors
      - alert: ForebayOverloaded
        expr: |
          forebay_master_admission_delay_seconds > 1 or forebay_worker_admission_delay_seconds > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Requests wait {{ $value | humanizeDuration }} for admission at {{ $labels.instance }}."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebayoverloaded
      - alert: ForebayCertificateExpiring
        expr: |
          forebay_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebaycertificateexpiring
      - alert: ForebayUnhealthy
        expr: |
          forebay_master_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Master {{ $labels.instance }} reports {{ $value }} problems."
          runbook_url: https://github.com/forebay/forebay/blob/main/docs/guide/runbooks.md#forebayunhealthy
