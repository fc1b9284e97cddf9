description: FIFO and the built-in policies under a Zipf load
scenario: cache-pressure
seeds: 3
axes:
  workerCache: [1MiB, 2MiB, 4MiB]
  worker.eviction: [fifo, epoch, lru, s3-fifo, sieve, w-tinylfu]
plots:
  - {metric: hit_ratio_pct, phase: round 2, logX: true}
