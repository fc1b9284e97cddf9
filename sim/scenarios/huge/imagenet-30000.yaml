description: As imagenet-epochs, with 30,000 data loaders on 3,000 workers, for three epochs.
workers: 3000
clients: 30000
racks: 30
duration: 63s
rate: 0.2
batch: 2
files: 120000
fileSize: 16KiB
store: {model: object}
order: epochs
mix: {read: 1}
