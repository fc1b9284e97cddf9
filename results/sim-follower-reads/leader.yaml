workers: 30
clients: 30000
racks: 6
duration: 4s
rate: 5
files: 300
fileSize: 1KiB
mix: {stat: 95}
followerReads: false
