description: Like load-job, with 1.5 million very small files.
workers: 3000
clients: 30
racks: 30
duration: 230s
files: 1500000
fileSize: 1KiB
store: {model: object}
jobs:
  - {at: 5s, kind: load, path: /shared}
rate: 0.2
mix: {read: 1}
