# docs/guide/kubernetes.md explains these values. NAME stands for the prefix of the chart's objects,
# which is the release's name, followed by "-forebay" unless it already contains "forebay".

image:
  repository: forebay # Run 'make image', and push the image to your registry.
  tag: "" # The default is the chart's appVersion.
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of secrets

clusterDomain: cluster.local

# Run without TLS. Anyone who can connect to a pod then has full access to all files.
insecure: false

tls:
  # The secrets with ca.crt, tls.crt and tls.key. The default for each is NAME-KEY-tls.
  secrets:
    master: ""
    worker: ""
    gateway: ""
    csi: "" # needs the role gateway
    admin: ""
  # A secret with the file secrets.key, if the masters' secret lacks it, as with cert-manager.
  secretsKey: ""

# The under stores, which masters and workers access.
stores:
  root: "" # the URI or directory to mount at / when the cluster is created
  env: [] # for example, AWS_REGION
  envFrom: []
  volumes: [] # for example, an NFS share
  volumeMounts: []

# The account of masters and workers. Annotate it to give them a cloud identity.
serviceAccount:
  annotations: {}

# Keys of docs/reference/configuration.md, nested as in forebay.yaml. They override the chart's own.
config: {}

# The user and group of all containers, except those on the nodes' side of the CSI driver.
runAsUser: 10001
runAsGroup: 10001

# Give the top directory of each master's volume and of each worker's directories to that user, in an
# init container that runs as root. The chart does not use fsGroup, because Kubernetes would apply it
# to every file in stores.volumes too.
volumePermissions: true

# Start a new build of the other servers only once the masters run it, and keep the old workers
# until then. Turn this off to start workers while the masters' upgrade is stuck.
orderedUpgrades: true

# Create a PriorityClass for the masters, workers, gateways and CSI controller, so that the pods that
# use them cannot preempt them. A component's priorityClassName overrides it.
priorityClass:
  enabled: true

# Each component below also accepts affinity, nodeSelector, tolerations, priorityClassName,
# podAnnotations, podLabels and env.

master:
  replicas: 3
  # Set this before changing replicas. New masters then wait for 'forebay admin journal quorum add'.
  join: false
  # Whether masters must be on different nodes (required), or only should be (preferred).
  antiAffinity: preferred
  storage:
    size: 20Gi
    className: "" # Choose a class with low sync latency. It must not be Forebay's own.
  resources:
    requests: {cpu: 500m, memory: 1536Mi}

worker:
  # The node's directory for the worker's ID. The default is /var/lib/forebay-kubernetes/NAMESPACE/NAME/worker.
  hostPath: ""
  # Fastest first. A tier without a hostPath is kept in the directory above. Give each tier a directory
  # that nothing else uses. A tier in /dev/shm counts towards the pod's memory.
  tiers:
    - {name: SSD, capacity: 10GiB}
  # Use the node's network, which needs the ports 29999 and 30000.
  hostNetwork: false
  # The usual taints of nodes with accelerators, whose pods gain most from a local worker.
  tolerations:
    - {key: nvidia.com/gpu, operator: Exists}
    - {key: amd.com/gpu, operator: Exists}
    - {key: google.com/tpu, operator: Exists}
    - {key: aws.amazon.com/neuron, operator: Exists}
    - {key: sku, value: gpu}
  resources:
    requests: {cpu: 500m, memory: 1Gi}

gateway:
  enabled: true
  replicas: 2
  # A secret with the tls.crt and tls.key for HTTPS. The default is the gateway's own certificate.
  httpsSecret: ""
  service:
    type: ClusterIP
    annotations: {}
  resources:
    requests: {cpu: 250m, memory: 512Mi}

# A pod in which 'kubectl exec' runs the forebay command as an admin.
admin:
  enabled: true
  priorityClassName: ""
  resources:
    requests: {cpu: 10m, memory: 64Mi}

csi:
  enabled: true
  driverName: csi.forebay.github.io # Each release needs its own.
  kubeletDir: /var/lib/kubelet
  controller:
    replicas: 1
    resources:
      requests: {cpu: 10m, memory: 64Mi}
  # The node plugin. Its affinity, nodeSelector and tolerations apply to the mounter too.
  node:
    tolerations:
      - operator: Exists
    priorityClassName: system-node-critical
    resources:
      requests: {cpu: 10m, memory: 64Mi}
  mounter:
    # The node's directory for files being written. The default is
    # /var/lib/forebay-kubernetes/NAMESPACE/NAME/mounter.
    hostPath: ""
    priorityClassName: system-node-critical
    # The FUSE daemons of a node share the limit, at which the kernel kills the largest one. Keep it
    # well below the node's memory: if the node runs out first, the kernel kills other pods instead.
    resources:
      requests: {cpu: 100m, memory: 512Mi}
      limits: {memory: 8Gi}
  sidecars:
    provisioner: registry.k8s.io/sig-storage/csi-provisioner:v5.3.0
    resizer: registry.k8s.io/sig-storage/csi-resizer:v1.14.0
    resources:
      requests: {cpu: 10m, memory: 32Mi}
  storageClass:
    enabled: true
    name: "" # The default is NAME.
    reclaimPolicy: Delete
    parameters: # parent, mode, owner, group and inodes
      parent: /volumes
    mountOptions: []

monitoring:
  # These two need the Prometheus Operator.
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
