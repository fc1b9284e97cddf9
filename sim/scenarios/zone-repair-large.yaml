description: Like zone-repair, with a million blocks that lose replicas at once. It needs 17 GB of memory.
workers: 300
clients: 100
racks: 30
duration: 1320s
files: 1850000   # five in nine have at least one replica in the zone
fileSize: 1KiB
store: {model: object}
policies:
  - {pattern: /shared, replicas: 2}
jobs:            # faster than letting the policy create the first replicas
  - {at: 5s, kind: load, path: /shared, replicas: 2}
rate: 0.05
mix: {read: 1}
faults:
  - {at: 330s, kind: cut-zone, zone: z1, for: 980s}
