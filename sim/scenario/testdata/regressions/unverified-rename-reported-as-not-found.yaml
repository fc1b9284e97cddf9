# forebay-lab run, format 1
# name: unverified-rename-reported-as-not-found
# seed: 184
# note: 'A rename lost its reply, and the store failed before it could be verified. The client was told NotFound.'

description: profile store-errors
masters: 1
workers: 1
clients: 3
racks: 3
duration: 20s
settle: 45s
rate: 35.30066583877577
mix:
    job: 6
    contended-rename: 1
    mkdir: 16
    movedir: 6
    overwrite: 24
    persist: 6
    contended-create: 4
    read: 13
    remove: 15
    rename: 26
    replace: 2
    rmtree: 9
    write: 16
files: 58
fileSize: 2734B
largeSize: 100KiB
blockSize: 3MiB
replicas: 1
registers: 5
writeTypes:
    ASYNC_THROUGH: 3
    MUST_CACHE: 3
    THROUGH: 3
store:
    model: object
faults:
    - at: 4.025428883s
      every: 8.683373605s
      for: 6s
      kind: lost-replies
    - at: 12.737749791s
      for: 2.781237891s
      kind: brownout
      slow: 9.197267451218284
      errors: 0.1694816987277091
    - at: 7.681308601s
      every: 7.047424134s
      for: 924.932097ms
      kind: outage
sessionTimeout: 12s
model: rough
