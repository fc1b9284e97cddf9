# One small node. The images of the CSI sidecars would need a registry, so idle containers replace them.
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
admin: {tolerations: *gpu}
csi:
  controller: {tolerations: *gpu}
  mounter:
    resources: {requests: {memory: 128Mi}, limits: {memory: 384Mi}}
  sidecars: {provisioner: "pause:local", resizer: "pause:local"}
