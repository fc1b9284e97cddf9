description: Clients read small files from the under store in random order, as in image training.
workers: 30
clients: 300
racks: 6
duration: 60s
rate: 0.1        # operations per second per client
files: 2000      # in the under store, in directories of 1,000
fileSize: 4KiB
mix: {stat: 20, read: 75, list: 5}
