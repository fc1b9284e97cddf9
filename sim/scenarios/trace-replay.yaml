description: Clients replay a trace. Choose yours with --set workload.trace=FILE.
workers: 3
clients: 16
store: {model: object}
workload: {base: replay, threads: 1024}
