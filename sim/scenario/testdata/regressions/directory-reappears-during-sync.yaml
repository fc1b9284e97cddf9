# forebay-lab run, format 1
# version: binary-8a717b3b6d4f
# name: swarm-243
# seed: 243
# history: 3acee286302c6676
# kind: snapshots
# failure: 'at 32.746802408s: snapshots: snapshot v2 of /snapshots-2/data: f/z has 7 bytes, want one of [-1 10 -1 -1 -1]'

description: profile snapshots
masters: 1
workers: 2
clients: 3
racks: 3
duration: 45s
config:
    master.placement: whole-file
    worker.eviction: sieve
    worker.pack.threshold: 1MiB
settle: 45s
rate: 4.262574974481397
mix:
    snapshot: 21
files: 25
fileSize: 6027B
largeSize: 100KiB
registers: 3
writeTypes:
    ASYNC_THROUGH: 3
    CACHE_THROUGH: 3
    THROUGH: 2
store:
    model: object
faults:
    - at: 5.95808695s
      every: 9.842143146s
      for: 6s
      kind: swap-workers
    - at: 8.04216294s
      every: 9.803933031s
      for: 4.120392035s
      kind: restart-worker
    - at: 12.082600849s
      every: 10.906836797s
      for: 3.307645771s
      kind: cut-client
metadataCache: true
syncInterval: 300ms
limits:
    metasync.largeChunk: 3
    worker.batchBlocks: 8
buggify:
    - a journal entry is proposed late
    - a server admits one request at a time
    - a worker breaks off a read
model: rough
workerLostAfter: 5s
snapshotEntries: 16
