description: 3,000 workers, 30,000 clients, and a master with 8 cores (simulated)
scenario:
  workers: 3000
  clients: 30000
  racks: 30
  rampUp: 7s   # spreads the confirmations of grants evenly
  files: 100
  fileSize: 1KiB
  jobs: [{kind: load, path: /shared}]
  hardware: {cores: 16, masterCores: 8, nic: 12500MB}
  client.prefetch: false
seeds: 1
axes:
  # Clients start once the new leader's worker list is final. When all have started, one period of
  # confirmations is measured, which is 7 s.
  rate per client:
    0.3: {groups: [{weight: 1, from: 12s, rate: 0.3, mix: {stat: 3, read: 1}}], measureFrom: 22.4s, duration: 29.4s}
    1: {groups: [{weight: 1, from: 12s, rate: 1, mix: {stat: 3, read: 1}}], measureFrom: 20s, duration: 27s}
    3: {groups: [{weight: 1, from: 12s, rate: 3, mix: {stat: 3, read: 1}}], measureFrom: 19.4s, duration: 26.4s}
  tree:
    dataset snapshot: {datasetSnapshot: true}
    live tree: {}
plots:
  - {name: master-cpu, metric: master_cores, against: operations_per_s}
  - {name: master-requests, metric: master_requests_per_s, against: operations_per_s}
