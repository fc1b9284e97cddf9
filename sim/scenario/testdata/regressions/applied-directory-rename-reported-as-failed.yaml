# forebay-lab run, format 1
# name: applied-directory-rename-reported-as-failed
# seed: 3279
# note: 'The store applied a directory rename and lost its reply. An unpersisted file then existed under both names.'

description: profile store-errors
masters: 1
workers: 4
clients: 5
racks: 3
duration: 20s
settle: 45s
rate: 23.496729705927486
mix:
    append: 6
    chmod: 1
    list: 5
    mirror: 3
    mkdir: 24
    movedir: 4
    overwrite: 20
    contended-create: 7
    read: 24
    remove: 11
    rename: 27
    rmtree: 5
    write: 23
files: 12
fileSize: 5655B
largeSize: 100KiB
registers: 4
writeTypes:
    ASYNC_THROUGH: 3
    CACHE_THROUGH: 3
    MUST_CACHE: 2
    THROUGH: 1
faults:
    - at: 5.605232947s
      every: 8.953493775s
      for: 5.688437631s
      kind: lost-replies
syncInterval: 300ms
workerLostAfter: 5s
snapshotEntries: 31
model: rough
