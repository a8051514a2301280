# The chart's settings. docs/reference/chart.md has the exact rules.

# A release's chart names that release's image. In a checkout, build one from scripts/containers/Containerfile.
image: cairn
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# Three nodes survive the loss of one. You can raise the number at any time.
nodes: 3
# To lower it, first run `cairn node remove` for the last nodes, and name them here.
removedNodes: []

# Kubernetes cannot change these two after the installation.
storage:
  size: 100Gi
  # Empty for the default class. Use local SSDs.
  className: ""
# Further disks of each node, such as [{name: disk1, size: 4Ti, className: hdd}].
dataDisks: []

# Your own Secret, with the key `secret` and a key for each token below.
# If this is empty, the chart generates one. Name your own with Argo CD or `helm template`.
secretName: ""
tokens:
  # The key `admin-token`. Without it, the secret is the admin token.
  admin: false
  # The key `read-token`, for status and metrics.
  read: true
  # The key `log-token`. Without it, any pod may add entries to the log.
  log: true

# A Secret with the key `seal-key`, which seals the secrets on the nodes' disks.
sealKeySecretName: ""

s3:
  # A Secret with the keys `access-key` and `secret-key`.
  secretName: ""
  # A Secret with the key `identities.yaml`, which declares users, groups, policies, issuers and roles.
  identitiesSecretName: ""
  # For example cairn. Pods can then sign in with a service account's token for this audience.
  kubernetesAudience: ""
  # For example [uploads, "assets:public", "records:versioned:audited"].
  buckets: []

tls:
  # With true, the cluster is its own authority, and the nodes issue and renew their certificates.
  # With false, tokens and data cross the network in clear text.
  # With null, a new cluster is its own authority, and an existing one keeps what it has.
  auto: null
  # Names for those besides the nodes' and the Services', such as that of a load balancer.
  names: []
  # Instead of auto: a Secret with the keys `tls.crt` and `tls.key`, for all nodes.
  secretName: ""
  # Its key with the authority that signed that certificate. Empty for a public authority.
  caKey: ca.crt
  # The ports that require a client certificate: admin, log, s3, nbd or etcd.
  clientCaPorts: []
  # Its key with the authority that signs those.
  clientCaKey: ca.crt
  # Secrets with further certificates, which clients of S3, the console and websites get by name.
  publicSecretNames: []

# The web console, on port 7107.
console:
  enabled: false

# The buckets' websites, on port 7108.
website:
  enabled: false

# Plain NBD on port 7104, which `cairn volume attach` does not need. It has no passwords, so add nbd
# to tls.clientCaPorts.
nbd:
  enabled: false
  # Instead of client certificates: any pod that reaches the port may write to every volume.
  allowAnyone: false

# The experimental CSI driver, with which pods claim volumes (docs/reference/csi.md).
csi:
  enabled: false
  storageClass:
    # The name of the VolumeSnapshotClass too.
    name: cairn
    # This needs storage.className, since Cairn cannot keep its own data on its volumes.
    isDefault: false
    # Kubernetes cannot change these two in an existing class.
    reclaimPolicy: Delete
    # Any of mirrors, writeQuorum, answer and snapshotSchedule (such as 6h:28), as in `cairn volume create`.
    parameters: {}
  sidecars:
    # Where these images are: the folder sig-storage of the Kubernetes project's registry, or your mirror.
    # A release's chart names it.
    registry: ""
    provisioner: csi-provisioner:v6.4.1
    resizer: csi-resizer:v2.3.1
    snapshotter: csi-snapshotter:v8.7.1
  # For a cluster outside this release, which then has only the driver.
  external:
    # Its admin ports, such as ["https://alpha:7102", "https://beta:7102"].
    addresses: []
    # A Secret with the key `token`, which has the grant volume:pvc-*:rw.
    secretName: ""
    # Its key with the cluster's authority. Empty for a public authority.
    caKey: ca-cert.pem
  # A Secret with the keys `tls.crt` and `tls.key`, if the admin port requires a client certificate.
  clientTlsSecretName: ""
  controller:
    # For each of its containers.
    resources:
      requests: { cpu: 10m, memory: 64Mi }
  node:
    kubeletDir: /var/lib/kubelet
    # Only pods on these machines can use volumes. The plugin tolerates every taint.
    nodeSelector: {}
    # For each of its two containers, of which one serves. Set no limit on memory: it grows with the
    # volumes, and their disks pause if the plugin is killed.
    resources:
      requests: { cpu: 50m, memory: 128Mi }

# Further settings of config.toml, such as {s3: {domain: s3.example.com}}. "" removes one.
config: {}

zones:
  # Spreads the pods over the zones, and tells each node its zone.
  enabled: false

backup:
  # Runs `backup create` and `backup prune` on the schedule.
  enabled: false
  schedule: "17 2 * * *"
  # s3:BUCKET/PREFIX, or dir:/backups with a claim.
  target: ""
  # A Secret with CAIRN_BACKUP_PASSPHRASE. A bucket also needs AWS_ENDPOINT_URL,
  # AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # An existing claim to mount at /backups.
  claimName: ""
  # Runs `backup drill` on each new backup, before the prune. Its pod needs room for all the data.
  drill: false
  # An existing claim for that, in place of the machine's own disk.
  drillClaimName: ""
  keep: { daily: 14, weekly: 0, monthly: 6 }
  resources:
    requests: { cpu: 250m, memory: 512Mi }

restore:
  # Begins with a backup from `backup.target` if every node is empty.
  enabled: false
  # Its number, or 0 for the newest.
  backup: 0
  # Makes a trial, even if the old cluster does not answer here.
  trial: false

monitoring:
  # These two need the Prometheus Operator.
  podMonitor: false
  rules: false
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
  # The labels by which your Prometheus selects monitors and rules.
  labels: {}

networkPolicy:
  enabled: false
  # Who may use the client ports, as a policy's `from`. The default is this namespace.
  clients: [{ podSelector: {} }]
  # Who else may use the admin port, such as Prometheus.
  monitors: []
  # For csi.enabled: the addresses from which the machines themselves reach pods, such as [10.0.0.0/24].
  machines: []

# The Service for clients. With {name: minio, s3Port: 9000}, they can go on calling minio:9000.
service:
  # Empty for the name of the StatefulSet.
  name: ""
  s3Port: 7105

# There is an Ingress if it has a host.
ingress:
  # For example [s3.example.com, "*.s3.example.com"].
  s3Hosts: []
  consoleHosts: []
  websiteHosts: []
  className: ""
  # A Secret with a certificate for those hosts. Empty for no TLS.
  tlsSecretName: ""
  # Lift your controller's limit on request bodies here.
  annotations: {}

# A second Service, for clients outside Kubernetes.
outside:
  # LoadBalancer or NodePort. Empty for none.
  type: ""
  # Any of admin, log, s3, etcd, console, website and nbd.
  ports: [s3]
  sourceRanges: []
  annotations: {}

resources:
  requests: { cpu: "1", memory: 1Gi }
  limits: { memory: 2Gi }
# Turn this off only for a trial: nodes on one machine fail together.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Further variables of the nodes, such as {CAIRN_LOG_FORMAT: json}.
extraEnv: {}
# The user and group of the pods. It is left out on OpenShift, which assigns its own, or if it is null.
userId: 10001
clusterDomain: cluster.local

# Keeps the selector and the host names of scripts/containers/kubernetes.yaml.
plainManifest: false
