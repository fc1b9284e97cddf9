description: Clients read a set that all workers together hold, look at it, and write a little, without any fault.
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
