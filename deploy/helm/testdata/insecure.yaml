insecure: true
config:
  client: {writetype: MUST_CACHE}
master: {replicas: 1}
worker:
  tiers: [{name: SSD, capacity: 1GiB}]
gateway: {enabled: false}
csi: {enabled: false}
monitoring:
  serviceMonitor: {enabled: true}
