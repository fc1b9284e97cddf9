# One small node. Its taint keeps the CSI controller away, whose sidecars would need a registry.
image: {tag: 0.1.0}
stores:
  root: /mnt/store
  volumes: [{name: store, hostPath: {path: /srv/store, type: Directory}}]
  volumeMounts: [{name: store, mountPath: /mnt/store}]
master:
  tolerations: &gpu [{key: nvidia.com/gpu, operator: Exists}]
  resources: &small {requests: {cpu: 100m, memory: 256Mi}}
worker:
  tiers: [{name: SSD, capacity: 1GiB}]
  resources: *small
gateway: {replicas: 1, tolerations: *gpu, resources: *small}
admin: {enabled: false}
csi:
  mounter:
    resources: {requests: {memory: 128Mi}, limits: {memory: 384Mi}}
