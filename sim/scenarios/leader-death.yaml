description: The leader repeatedly crashes and rejoins as a follower under a mix of reads and mutations.
workers: 4
clients: 40
racks: 3
duration: 90s
settle: 45s
rate: 2
files: 300
fileSize: 8KiB
mix: {stat: 25, read: 25, write: 25, rename: 10, remove: 10, list: 5}
faults:
  - {at: 15s, every: 15s, kind: kill-leader, for: 5s}
