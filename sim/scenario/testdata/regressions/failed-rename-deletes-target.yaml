# forebay-lab run, format 1
# name: failed-rename-deletes-target
# seed: 1
# note: 'A rename of an unpersisted file deleted its target in the store, and then failed. First found by seed 661.'

masters: 1
workers: 1
clients: 3
duration: 10s
settle: 45s
rate: 40
mix: {write: 3, overwrite: 4, replace: 3}
fileSize: 100B
writeTypes: {ASYNC_THROUGH: 1, THROUGH: 1}
faults: [{at: 4s, for: 6s, kind: lost-replies}]
model: rough
