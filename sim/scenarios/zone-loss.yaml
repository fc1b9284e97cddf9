description: A third of the workers is partitioned for a while. Reads continue from other workers and the under store.
workers: 9
clients: 60
racks: 9
duration: 120s
settle: 45s
rate: 1
files: 500
fileSize: 16KiB
mix: {stat: 20, read: 80}
faults:
  - {at: 30s, kind: cut-zone, zone: z1, for: 40s}
