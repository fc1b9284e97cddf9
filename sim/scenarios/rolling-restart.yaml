description: Each worker in turn crashes and restarts under a mixed workload.
workers: 6
clients: 40
racks: 3
duration: 90s
settle: 45s
rate: 1
files: 500
fileSize: 16KiB
mix: {stat: 20, read: 60, write: 15, list: 5}
faults:
  - {at: 20s, every: 10s, kind: restart-worker, for: 3s}
