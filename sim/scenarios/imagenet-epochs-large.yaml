description: Like imagenet-epochs, with 30,000 clients, 3,000 workers, and smaller files, a tenth as many as in ImageNet.
workers: 3000
clients: 30000
racks: 60
duration: 60s
rate: 0.2
batch: 2
files: 120000
fileSize: 4KiB
store: {model: object}
order: epochs
mix: {read: 1}
