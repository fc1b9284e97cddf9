description: A job loads a data set into 3,000 workers; then 30,000 data loaders read it for two epochs.
workers: 3000
clients: 30000
racks: 30
duration: 70s
files: 120000
fileSize: 16KiB
store: {model: object}
jobs:
  - {at: 3s, kind: load, path: /shared}
groups:
  - {name: loaders, weight: 1, from: 30s, rate: 0.2, batch: 2, order: epochs, mix: {read: 1}}
