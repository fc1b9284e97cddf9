description: As imagenet-epochs, by 30,000 clients on 3,000 workers, over a tenth as many files as ImageNet has, and smaller ones.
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
