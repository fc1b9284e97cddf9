description: The leader crashes, and 3,000 workers report millions of blocks to its successor.
workers: 3000
clients: 300
racks: 60
duration: 75s
rate: 2
files: 3000
fileSize: 4KiB
blocks: 10000000   # try 1000000 and 100000000, which takes 9 GB of memory
mix: {stat: 60, read: 20, write: 20}
faults:
  - {at: 40s, kind: kill-leader, for: 30s}
