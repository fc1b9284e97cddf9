description: Ten clients per worker, and a master with 16 cores (simulated)
scenario:
  racks: 100
  duration: 10s
  measureFrom: 8s   # All clients have started by then.
  rate: 0.2
  files: 1000
  fileSize: 1KiB
  mix: {stat: 1, read: 1}
  hardware: {masterCores: 16, nic: 12500MB}
  client.prefetch: false
seeds: 3
axes:
  cluster:
    1,000 workers: {workers: 1000, clients: 10000}
    10,000 workers: {workers: 10000, clients: 100000}
plots:
  - {name: p99, metric: p99_ms}
  - {name: master-cpu, metric: master_cores}
