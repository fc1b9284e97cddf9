description: Restoring two replicas of 4,000 files on 32 workers (simulated)
scenario:
  workers: 32
  clients: 16
  duration: 130s
  measureFrom: 70s
  rate: 1
  files: 4000
  fileSize: 1KiB
  mix: {read: 1}
  store: {model: object, totalBandwidth: 200KB}
  policies: [{pattern: /shared, replicas: 2}]
  faults: [{kind: wipe-worker, at: 70s, for: 1h}]
  client.prefetch: false
seeds: 3
axes:
  faults.0.count: [1, 4, 8, 16]
  master.worker.lost.timeout: [3s, 10s]
plots:
  - {name: repair, metric: repair_s, xLabel: workers lost at once}
  - {name: hit-ratio, metric: hit_ratio_pct, xLabel: workers lost at once}
