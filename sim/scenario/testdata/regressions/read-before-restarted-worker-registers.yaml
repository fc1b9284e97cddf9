# forebay-lab run, format 1
# name: read-before-restarted-worker-registers
# seed: 571
# note: 'The oracle expected a file to be readable before a worker, restarted after a tier failure, had registered.'

description: profile disks
masters: 3
workers: 3
clients: 3
racks: 3
duration: 20s
settle: 45s
rate: 23.19458472222616
mix:
    overwrite: 17
    read: 16
    read-ranges: 9
    write: 18
files: 21
fileSize: 7090B
largeSize: 100KiB
blockSize: 1MiB
replicas: 2
registers: 4
writeTypes:
    ASYNC_THROUGH: 4
    CACHE_THROUGH: 1
    MUST_CACHE: 1
faults:
    - at: 4.743741666s
      every: 7.527388026s
      for: 6s
      kind: lossy-fsync
    - at: 9.361185453s
      every: 12.242193433s
      for: 1.478690695s
      kind: silent-corruption
    - at: 12.545103384s
      for: 8.084706546s
      kind: outage
metadataCache: true
syncInterval: 300ms
buggify:
    - a worker breaks off a read
sessionTimeout: 12s
workerLostAfter: 5s
snapshotEntries: 14
model: rough
