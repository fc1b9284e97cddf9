description: Reads of small files with Zipf popularity. The first round warms the cache.
kind: mix
files: 2000
fileSize: 16KiB
mix: {read: 1}
order: zipf
zipf: 0.9
operations: 4000         # per round
threads: 32
rounds: 2
