# Changes every value that the other files leave alone.
image: {repository: registry.example.com:5000/forebay, tag: "1", pullPolicy: Always, pullSecrets: [registry]}
clusterDomain: example.internal
tls:
  secrets: {master: m, worker: w, gateway: g, csi: c, admin: a}
  secretsKey: key
stores:
  root: s3://bucket/prefix
  env: [{name: AWS_REGION, value: eu-west-1}]
  envFrom: [{secretRef: {name: aws}}]
serviceAccount:
  annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::1:role/forebay"}
config:
  security: {rate: 1000000, oidc: {issuer: "https://kubernetes.default.svc"}}
runAsUser: 1000650000
runAsGroup: 0
volumePermissions: false
priorityClass: {enabled: false}
master:
  replicas: 5
  antiAffinity: required
  storage: {size: 1Ti, className: fast}
  affinity: &affinity
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
  nodeSelector: &pool {pool: storage}
  tolerations: &tolerations [{key: gpu, operator: Exists}]
  priorityClassName: high
  podAnnotations: {note: "1"}
  podLabels: {team: ml}
  env: &env [{name: GOMAXPROCS, value: "8"}]
worker:
  hostPath: /ssd/forebay
  hostNetwork: true
  affinity: *affinity
  nodeSelector: *pool
  tolerations: *tolerations
  env: *env
  resources: {limits: {memory: 8Gi}}
gateway:
  replicas: 3
  httpsSecret: public
  service: {type: LoadBalancer, annotations: {note: "1"}}
  env: *env
admin: {enabled: false}
csi:
  driverName: other.example.com
  kubeletDir: /var/lib/k0s/kubelet
  controller: {replicas: 2, nodeSelector: *pool}
  node: {affinity: *affinity, env: *env}
  mounter: {hostPath: /ssd/staging, env: *env, podLabels: {team: ml}}
  storageClass: {name: other, reclaimPolicy: Retain, parameters: {owner: "1000", inodes: "1000000"}}
monitoring:
  serviceMonitor: {enabled: true, interval: 15s, labels: {release: prometheus}}
  prometheusRule: {enabled: true, labels: {release: prometheus}}
  dashboard: {enabled: true}
orderedUpgrades: false
