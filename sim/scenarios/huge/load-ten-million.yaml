description: Like load-job, with ten million 1 KiB files. It needs an hour and 19 GB (see docs/guide/simulator.md).
workers: 3000
clients: 30
racks: 30
duration: 1450s
files: 10000000
fileSize: 1KiB
store: {model: object}
jobs:
  - {at: 5s, kind: load, path: /shared}
rate: 0.2
mix: {read: 1}
