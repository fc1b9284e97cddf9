description: Clients read small files with Zipf popularity, and the caches hold about a quarter of them.
workers: 2
clients: 16
workerCache: 4MiB
store: {model: object}
config: {client.prefetch: false}   # so that the policies alone decide what is cached
workload: {base: zipf}
