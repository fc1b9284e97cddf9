description: Load, copy, sync, move, check and free jobs run alongside policies while leaders and workers crash.
workers: 6
clients: 12
racks: 3
duration: 150s
settle: 45s
files: 1200
fileSize: 4KiB
tables: {count: 20, size: 64KiB}
store: {model: object}
policies:
  - {pattern: /shared/0001, replicas: 2}
  - {pattern: /tables, olderThan: 1h, moveTo: /archive}
jobs:
  - {at: 5s, kind: load, path: "/shared/*", maxRate: 1MB}
  - {at: 10s, kind: copy, path: /shared/0001, target: /copy}
  - {at: 25s, kind: copy, path: /shared, target: /copy, delete: true}
  - {at: 70s, kind: move, path: /copy, target: /moved, verify: true}
  - {at: 100s, kind: persist, path: /own}
  - {at: 120s, kind: check, path: /shared, data: true}
  - {at: 140s, kind: free, path: /shared/0000}
replicas: 2
writeTypes: {ASYNC_THROUGH: 1}
groups:
  - {name: background, weight: 1, rate: 1, mix: {read: 4, write: 1}}
  - {name: burst, weight: 1, rate: 4, from: 20s, until: 50s, hot: {files: 1, share: 1}, mix: {read: 1}}
faults:
  - {at: 27s, every: 45s, kind: kill-leader, for: 5s}
  - {at: 74s, kind: wipe-worker, for: 10s}
