description: Ten clients per worker, and a master with two cores (simulated)
scenario:
  racks: 30
  duration: 9s
  measureFrom: 6s
  rate: 1
  files: 1000
  fileSize: 1KiB
  mix: {stat: 3, read: 1}
  hardware: {nic: 12500MB}
  client.prefetch: false
seeds: 3
axes:
  clients:
    300: {workers: 30, clients: 300}
    3000: {workers: 300, clients: 3000}
    10000: {workers: 1000, clients: 10000}
    20000: {workers: 2000, clients: 20000}
    30000: {workers: 3000, clients: 30000}
plots:
  - {name: throughput, metric: operations_per_s, logX: true}
  - {name: master-cpu, metric: master_cores, logX: true}
  - {name: p99, metric: p99_ms, logX: true, logY: true}
