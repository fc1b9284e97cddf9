description: Clients write, read, rename and remove their own files, and read a shared data set.
workers: 5
clients: 40
racks: 3
duration: 60s
rate: 1
files: 500
fileSize: 16KiB
mix: {stat: 25, read: 40, write: 20, rename: 5, remove: 5, list: 5}
