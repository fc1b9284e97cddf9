description: As zone-repair, with a million blocks that lose copies at once. It takes 17 GB.
workers: 300
clients: 100
racks: 30
duration: 1320s
files: 1850000   # five of nine have one copy or both in the zone
fileSize: 1KiB
store: {model: object}
policies:
  - {pattern: /shared, replicas: 2}
jobs:            # the policy alone would make the first copies at the slower pace of a repair
  - {at: 5s, kind: load, path: /shared, replicas: 2}
rate: 0.05
mix: {read: 1}
faults:
  - {at: 330s, kind: cut-zone, zone: z1, for: 980s}
