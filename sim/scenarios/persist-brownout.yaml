description: Clients write with ASYNC_THROUGH during an under-store brownout and the loss of a worker's disk. Every acknowledged byte must be persisted.
workers: 12
clients: 60
racks: 6
duration: 100s
settle: 120s
rate: 0.5
fileSize: 16KiB
replicas: 2
writeTypes: {ASYNC_THROUGH: 1}
store: {model: object}
mix: {write: 60, overwrite: 10, read: 20, rename: 5, remove: 5}
faults:
  - {at: 20s, kind: brownout, for: 60s, slow: 20, errors: 0.5}
  - {at: 40s, kind: wipe-worker, for: 10s}
