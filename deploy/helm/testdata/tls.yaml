stores:
  root: /mnt/share
  volumes: [{name: share, hostPath: {path: /nfs, type: Directory}}]
  volumeMounts: [{name: share, mountPath: /mnt/share}]
worker:
  tiers:
    - {name: MEM, hostPath: /dev/shm/forebay, capacity: 128MiB}
    - {name: SSD, capacity: 1GiB}
csi:
  storageClass:
    parameters: {mode: "2770", group: "1000"}
    mountOptions: [noexec]
monitoring:
  serviceMonitor: {enabled: true}
