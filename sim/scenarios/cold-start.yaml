description: The cluster starts with empty caches, and all clients read the same files from a slow under store.
workers: 40
clients: 400
racks: 12
duration: 60s
rate: 3
files: 16000
fileSize: 16KiB
store: {model: object, totalBandwidth: 60MB}
order: epochs
mix: {read: 1}
