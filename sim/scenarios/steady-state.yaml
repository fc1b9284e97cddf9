description: Clients read and stat a data set that fits in the cache, and write a little. There are no faults.
workers: 20
clients: 150
racks: 6
duration: 90s
settle: 45s
rate: 2
files: 3000
fileSize: 16KiB
store: {model: object}
mix: {stat: 30, read: 60, list: 2, write: 8}
