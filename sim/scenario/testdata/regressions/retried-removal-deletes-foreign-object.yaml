# forebay-lab run, format 1
# name: retried-removal-deletes-foreign-object
# seed: 4030
# note: 'A removal whose reply was lost was retried, and deleted the file that another program had created meanwhile.'

description: profile external-writer
masters: 1
workers: 3
clients: 5
racks: 3
duration: 20s
settle: 45s
rate: 13.235811285246342
mix:
    external-create: 16
    external-change: 2
files: 54
fileSize: 2838B
largeSize: 100KiB
replicas: 1
registers: 6
writeTypes:
    CACHE_THROUGH: 1
    MUST_CACHE: 1
faults:
    - at: 7.425388078s
      every: 7.092857043s
      for: 2.822216158s
      kind: lost-replies
metadataCache: true
limits:
    namespace.maxBatchEffects: 1
buggify:
    - a call is abandoned before its entry is applied
    - a fetch fails
    - a worker breaks off a read
sessionTimeout: 12s
workerLostAfter: 5s
model: rough
