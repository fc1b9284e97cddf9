description: Data loaders read batches of small images, each file once per epoch, reshuffled every epoch.
workers: 30
clients: 256
racks: 12
duration: 120s
rate: 2
batch: 16
files: 12800
fileSize: 16KiB
store: {model: object, totalBandwidth: 40MB}
order: epochs
mix: {read: 1}
