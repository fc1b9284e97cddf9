description: A policy keeps two replicas of every file. A zone with a third of the workers is lost, and system jobs re-replicate its blocks.
workers: 300
clients: 100
racks: 30
duration: 240s
settle: 45s
files: 20000
fileSize: 1KiB
store: {model: object}
policies:
  - {pattern: /shared, replicas: 2}
rate: 0.2
mix: {read: 1}
faults:
  - {at: 90s, kind: cut-zone, zone: z1, for: 100s}
