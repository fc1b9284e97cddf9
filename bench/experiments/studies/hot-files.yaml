description: One hot file among 400, on 8 workers (simulated)
scenario:
  workers: 8
  clients: 100
  duration: 20s
  measureFrom: 14s
  rate: 5
  files: 400
  fileSize: 32KiB
  workerCache: 3MiB
  hot: {files: 1}
  mix: {read: 1}
  hardware: {nic: 8MB}
  store: {model: object}
  client.prefetch: false
seeds: 3
axes:
  hot.share: [0.1, 0.4, 0.7, 0.9]
  placement:
    rendezvous: {}
plots:
  - {name: p50, metric: p50_ms, logY: true, xLabel: share of the reads that go to the hot file}
  - {name: p99, metric: p99_ms, logY: true, xLabel: share of the reads that go to the hot file}
  - {name: hit-ratio, metric: hit_ratio_pct, xLabel: share of the reads that go to the hot file}
