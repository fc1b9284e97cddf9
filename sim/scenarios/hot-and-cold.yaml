description: One small file becomes hot for a while, and further workers keep extra copies of it. A policy moves old, unread tables.
workers: 3000
clients: 3000
racks: 30
duration: 150s
files: 4000
fileSize: 16KiB
tables: {count: 2000, size: 64KiB}
store: {model: object}
policies:
  - {pattern: /tables, olderThan: 1h, moveTo: /archive}
groups:
  - {name: background, weight: 9, rate: 0.2, mix: {read: 1}}
  - {name: burst, weight: 1, rate: 1, from: 20s, until: 60s, hot: {files: 1, share: 1}, mix: {read: 1}}
