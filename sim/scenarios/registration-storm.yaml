description: The leader crashes, and 3,000 workers with millions of cached blocks register with its successor.
workers: 3000
clients: 300
racks: 60
duration: 75s
rate: 2
files: 3000
fileSize: 4KiB
blocks: 10000000   # try 1000000 and 100000000
mix: {stat: 60, read: 20, write: 20}
faults:
  - {at: 40s, kind: kill-leader, for: 30s}
