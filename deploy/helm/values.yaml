# The values of the chart. docs/containers.md in Assent's repository has examples.

# The image that deploy/container/Dockerfile makes, with its registry and tag.
image: assent
imagePullPolicy: IfNotPresent
imagePullSecrets: []  # names of secrets

# The name of the StatefulSet, and the beginning of all other names. Empty: RELEASE-assent.
# Never change it later: another name is another cluster, with new keys and volumes.
fullnameOverride: ""

# The number of nodes: 1, 3, 5, 7 or 9. A change restarts no node.
voters: 3

# Further settings of the nodes, named as in their file, such as quota_mib: 2048.
settings: {}

# A secret with cluster.key and root.key of `assent keys new`. Without it, a Job makes the secret NAME-keys.
existingSecret: ""

storage:
  # false: the data lasts only as long as a majority of the pods, or an archive.
  persistent: true
  size: 10Gi
  className: ""  # empty: the default class

# Of each node. It holds the whole store in memory.
resources:
  requests: {cpu: 500m, memory: 512Mi}

# How the nodes are kept apart: required, preferred or none. With required, a pod waits rather than share a
# machine, and it takes at least three zones, over which the nodes are spread evenly.
spread:
  machines: preferred
  zones: preferred

# These hold for all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Its fields replace those of the chart, which has 10001 as runAsUser, runAsGroup and fsGroup. "" removes a field.
podSecurityContext: {}

# Its nodeAffinity holds for all pods. Its other rules hold for the nodes, beside those of `spread`.
affinity: {}

# For the pods of the Jobs alone, such as to keep a sidecar out that would never end.
jobs:
  podLabels: {}
  podAnnotations: {}

# For all pods but those of the Jobs, in the form that a pod has.
extraVolumes: []
extraVolumeMounts: []

# Of the nodes and the archiver: an existing account, such as one whose role may use the archive's bucket.
serviceAccountName: ""

# The Service NAME-client, which leads to the nodes that are ready.
service:
  type: ClusterIP
  annotations: {}
  ipFamilyPolicy: ""  # empty: PreferDualStack, but a LoadBalancer has one family

# Who may connect to the nodes, besides the chart's own pods. Both lists are written as a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  clients: []  # at the ports 7001, 7201 and 2379. Empty: all pods of the namespace
  metrics: []  # at the port 7301. Empty: nobody

# The port 2379 for clients of etcd. It needs tlsSecret or insecure.
etcd:
  enabled: false
  tlsSecret: ""  # has tls.crt and tls.key
  clientCertificates: false  # true: clients need a certificate from the ca.crt in tlsSecret
  insecure: false  # true: without TLS, so passwords and data can be read on the way
  # Has the first password of etcd's user root, as `password`. Without it, a Job makes one in NAME-user-root.
  rootPasswordSecret: ""

# The web UI with its login, behind an Ingress. It needs host and proxyNetworks.
web:
  enabled: false
  host: ""
  proxyNetworks: []  # where the pods of the ingress controller have their addresses, such as 10.244.0.0/16
  edit: true
  ingress:
    className: ""
    tlsSecret: ""  # empty: the controller, or a balancer before it, has the certificate
    annotations: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}

# The first users. A Job makes each once, and stores its key file in the secret NAME-user-USER. For example:
#   shop: {write: [/shop], read: [/shared]}
#   ann: {admin: true, password: true}
# The rights are read, write, readPrefix, writePrefix, operate and admin. With password, the secret has one, too.
users: {}

# The archive. If all volumes are lost, the nodes begin with its newest state.
archive:
  address: ""  # s3://BUCKET/PATH
  secret: ""  # has variables for the archiver and the nodes, such as AWS_ACCESS_KEY_ID
  encryptionSecret: ""  # has the encryption.key of `assent snapshot new-key`
  options: []  # of `assent snapshot schedule`, such as --keep-changes=30d
  resources:
    requests: {cpu: 50m, memory: 512Mi}

# Where a new cluster gets its state, in place of archive.address. If nothing is there, the nodes wait.
# It is s3://BUCKET/PATH, a path in extraVolumeMounts, or /backup/FILE for one of the single backups below.
# With /backup/FILE, only one node runs until you empty this value again: see docs/reference/chart.md.
# For clients that keep revisions in 32 bits, also set settings.bump_revision, such as to 100000000.
restoreFrom: ""

# Single backups on a volume of their own.
backups:
  enabled: false
  encrypted: false  # true: with the key in archive.encryptionSecret, which needs no archive.address
  every: 1h
  size: 20Gi
  className: ""
  resources:
    requests: {cpu: 10m, memory: 512Mi}

# Objects for the Prometheus Operator.
prometheus:
  monitor: false
  rules: false
  labels: {}  # by which your Prometheus selects them
