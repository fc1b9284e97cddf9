# forebay-lab run, format 1
# name: moves-replace-foreign-objects
# seed: 3
# note: 'A rename of an unpersisted overwrite led Forebay to replace an object of another program.'

description: profile external-writer
masters: 3
workers: 4
clients: 3
racks: 3
duration: 20s
settle: 45s
rate: 16.79880979792461
mix:
    external-create: 19
    external-change: 1
    external-symlink: 9
files: 38
fileSize: 4190B
largeSize: 100KiB
blockSize: 3MiB
replicas: 2
registers: 3
writeTypes:
    ASYNC_THROUGH: 2
    CACHE_THROUGH: 1
    MUST_CACHE: 1
    THROUGH: 2
metadataCache: true
model: rough
