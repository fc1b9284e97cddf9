# forebay-lab run, format 1
# name: deposed-leader-skips-sync
# seed: 14
# note: 'A leader that was deposed during a sync took that for a store outage, and answered from old metadata. First found by seed 1143.'

masters: 3
workers: 1
clients: 16
duration: 8s
settle: 45s
rate: 40
mix: {external-change: 1}
syncInterval: 40ms
faults:
    - {at: 1s, every: 2s, for: 1s, kind: cut-leader}
model: rough
