description: Zipf reads of 31 MiB in small files (simulated)
scenario: cache-pressure
set: {workload.threads: 16}
seeds: 6
axes:
  workerCache: [1MiB, 2MiB, 4MiB, 8MiB]
  policy:
    epoch: {}
    lru: {worker.eviction: lru}
    s3-fifo: {worker.eviction: s3-fifo}
    sieve: {worker.eviction: sieve}
    w-tinylfu: {worker.eviction: w-tinylfu}
    lru, second-miss: {worker.eviction: lru, worker.admission: second-miss}
plots:
  - {name: hit-ratio, metric: hit_ratio_pct, phase: round 2, logX: true, xLabel: cache of each of two workers (MiB)}
  - {name: p99, metric: p99_ms, phase: round 2, logX: true, xLabel: cache of each of two workers (MiB)}
