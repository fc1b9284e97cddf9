description: Many clients on masters that are 20 times slower than real ones. 'sim search' varies its load and adds faults.
workers: 30
clients: 1000
racks: 3
duration: 20s
costScale: 20
rate: 0.2
files: 200
fileSize: 1KiB
mix: {stat: 15, read: 4, mkdir: 1}
config: {client.prefetch: false}
