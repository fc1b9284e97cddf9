# forebay-lab run, format 1
# name: pinned-block-of-removed-file
# seed: 1
# note: 'A pinned block whose file was removed before the worker had reported it was never evicted.'

masters: 1
workers: 2
clients: 2
duration: 8s
settle: 45s
rate: 20
mix: {pin: 1}
fileSize: 100B
model: rough
