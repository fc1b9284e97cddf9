# forebay-lab run, format 1
# version: binary-7180c48c1c35
# name: swarm-1582
# seed: 1582
# history: 744be7232baeefe9
# sort: contents
# failure: 'at 26.317159399s: contents: client 2: /own/2/r3 is called lost, and no disk was: read "/own/2/r3": data lost: block 0: it was written without the under store, and no worker has it any more: write the file again'

masters: 1
workers: 3
clients: 8
racks: 3
duration: 30s
settle: 45s
rate: 2.455607188796664
mix:
    free: 11
    jostle: 7
    list: 11
    load: 13
    locate: 16
    movedir: 1
    overwrite: 9
    persist: 4
    pin: 20
    post: 15
    read: 5
    remove: 1
    rename: 13
    rmtree: 11
    ttl: 1
    write: 12
files: 54
fileSize: 7142B
boards: 3
writeTypes:
    ASYNC_THROUGH: 1
    CACHE_THROUGH: 1
store:
    model: object
faults:
    - at: 13.923148199s
      every: 15.758560224s
      for: 6.228229699s
      kind: clock-jump
    - at: 5.68188305s
      every: 7.108264655s
      for: 5.182888619s
      kind: cut-zone
      zone: z2
    - at: 6.259302229s
      for: 1.373534903s
      kind: kill-leader
    - at: 12.48811241s
      every: 6.129969949s
      for: 4.132555043s
      kind: restart-worker
    - at: 11.669670181s
      every: 22.80890627s
      for: 17.295553845s
      kind: slow-card
snapshotEntries: 21
