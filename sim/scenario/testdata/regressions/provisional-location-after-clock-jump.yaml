# forebay-lab run, format 1
# version: binary-64d266dba4df
# name: swarm-760
# seed: 760
# history: d913b5ca5aa023c9
# kind: contents
# failure: 'at 15.451477096s: contents: client 3: /own/3/27 is reported as lost, but each block has an intact holder: read "/own/3/27": data lost: block 0: it was written without the under store, and no worker that the leader knows has it: start workers that are missing, or write the file again'

description: profile general
masters: 1
workers: 5
clients: 5
racks: 3
duration: 30s
settle: 45s
rate: 4.093501811199613
mix:
    chmod: 7
    compose: 6
    contended-create: 4
    contended-rename: 19
    denied-access: 17
    flush: 13
    free: 11
    list: 9
    load-metadata: 12
    locate: 5
    mkdir: 11
    movedir: 5
    overwrite: 15
    persist: 3
    pin: 20
    read: 20
    replace: 7
    rmtree: 14
    stat: 10
    write: 20
    write-large: 11
    xattr: 12
files: 32
fileSize: 1471B
replicas: 1
registers: 5
writeTypes:
    ASYNC_THROUGH: 3
    CACHE_THROUGH: 3
faults:
    - at: 10.297977881s
      for: 5.648183893s
      kind: clock-jump
    - at: 4.593778995s
      for: 2.807136552s
      kind: cut-leader
    - at: 4.583850173s
      for: 5.949657419s
      kind: deny-leader-inbound
    - at: 4.821694797s
      for: 3.539267784s
      kind: outage
    - at: 13.985831039s
      every: 8.27093283s
      for: 906.193742ms
      kind: swap-tiers
inodeStore: pebble
limits:
    namespace.maxBatchEffects: 1
    ops.purgeStep: 1
buggify:
    - a master response is lost
    - a worker breaks off a read
workerLostAfter: 5s
model: rough
