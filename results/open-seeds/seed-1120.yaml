# forebay-lab run, format 1
# version: binary-7180c48c1c35
# name: swarm-1120
# seed: 1120
# history: 7dd44d2f0071267b
# sort: same
# failure: 'at 1m16.943396327s: same: /crowd/d2/m0/3-17 is in the namespace, persisted, and not in the under store'

masters: 3
workers: 1
clients: 4
racks: 3
duration: 30s
settle: 45s
rate: 2.168845885966812
mix:
    chmod: 2
    free: 6
    jostle: 17
    large: 20
    list: 17
    load: 1
    locate: 2
    look: 3
    mkdir: 4
    overwrite: 14
    persist: 11
    pin: 6
    read: 1
    rename: 6
    replace: 1
    rmtree: 13
    write: 2
    xattr: 11
files: 13
fileSize: 26760B
blockSize: 2MiB
workerCache: 26MiB
boards: 5
writeTypes:
    CACHE_THROUGH: 2
    MUST_CACHE: 1
    THROUGH: 1
store:
    model: object
faults:
    - at: 6.421291472s
      every: 5.346960616s
      for: 460.061654ms
      kind: cut-client
    - at: 4.857110723s
      every: 3.872969763s
      for: 525.471732ms
      kind: deaf-leader
    - at: 5.233519535s
      every: 17.231021029s
      for: 10.577926402s
      kind: kill-leader
    - at: 9.000528362s
      for: 1.772042483s
      kind: slow-card
followerReads: true
sessionTimeout: 12s
