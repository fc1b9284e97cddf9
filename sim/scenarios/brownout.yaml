description: The under store slows down and returns errors, and later has an outage. Cached data stays readable.
workers: 12
clients: 120
racks: 6
duration: 160s
settle: 45s
rate: 2
files: 8000
fileSize: 16KiB
store: {model: object}
hot: {files: 1000, share: 0.8}
mix: {stat: 15, read: 75, write: 10}
faults:
  - {at: 50s, kind: brownout, for: 30s, slow: 20, errors: 0.3}
  - {at: 110s, kind: outage, for: 20s}
