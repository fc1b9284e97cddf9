description: 90% of reads go to two small files out of thousands, such as a shared configuration or a popular table.
workers: 20
clients: 400
racks: 6
duration: 45s
rate: 4
files: 4000
fileSize: 16KiB
store: {model: object}
hot: {files: 2, share: 0.9}
mix: {stat: 10, read: 90}
