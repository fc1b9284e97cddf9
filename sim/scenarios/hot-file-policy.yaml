description: One small file out of thousands is read by everybody for a while. A policy has up to three workers serve it, and takes that back when it has cooled. Another moves old tables, which nobody reads, to an archive.
workers: 3000
clients: 3000
racks: 30
duration: 150s
files: 4000
fileSize: 16KiB
tables: {count: 2000, size: 64KiB}
store: {model: object}
policies:
  - {pattern: /shared, hotReplicas: 3, hotReads: 100}
  - {pattern: /tables, olderThan: 1h, moveTo: /archive}
groups:
  - {name: everybody, weight: 9, rate: 0.2, mix: {read: 1}}
  - {name: crowd, weight: 1, rate: 1, from: 20s, until: 60s, hot: {files: 1, share: 1}, mix: {read: 1}}
