# A cluster of vectord. docs/operations/cluster.md says how to look after it.

# Number of nodes, which should be odd: 3 nodes tolerate the loss of one, and 5 nodes the loss of
# two. Before you lower the number, remove the nodes with the highest numbers from the cluster
# (vectord cluster remove), and wait until the command has succeeded. Their volumes stay.
replicas: 3

# The image of deploy/Dockerfile, in the registry to which you have pushed it. An empty tag is the
# chart's appVersion.
image:
  repository: vectord
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# apiKey is the key for clients, and cluster is the secret that all nodes share. Each needs at least
# 16 characters; `openssl rand -hex 32` makes a good one. Both are required, because values made by
# the chart would change with every rendering. If existing names a Secret, the chart uses that Secret
# and ignores the other values here. The comments name its keys.
#
# `helm upgrade` restarts the pods one by one if the Secret has changed. Nodes with different cluster
# secrets refuse each other, so after a change of that one, delete all pods at the same time.
secret:
  existing: ""
  # api-key
  apiKey: ""
  # alt-api-key, optional: a second key, so that clients can change keys one by one.
  altApiKey: ""
  # cluster-secret; not used with cluster.certificateSecret.
  cluster: ""
  # embed-key, optional: the key for model.url.
  modelKey: ""

# TLS for clients, on all three ports. secret names a Secret with the keys tls.crt and tls.key, and
# with ca.crt if tls.crt lacks the issuer's certificate. Nodes load a renewed one without a restart.
#
# Pods also call each other on these ports, so the certificate must be valid for *.NAME-peers, where
# NAME is the name of the Service, such as vectord. For a public certificate, use an Ingress.
tls:
  secret: ""

cluster:
  # The cluster refuses nodes that use another cluster name.
  name: vectord
  # Whether node 0 may begin a cluster when it has no data and no other node knows of one, as at the
  # first installation. Set it to false afterwards. If all nodes are down and node 0 has lost its
  # volume, node 0 then waits for the others instead of beginning a new cluster.
  begin: true
  # Names a Secret with the keys ca.crt, tls.crt and tls.key, which replace secret.cluster. All
  # nodes use this certificate, and load a renewed one without a restart. `vectord cert` makes the
  # files. Use an authority that signs nothing else.
  certificateSecret: ""

# A model that embeds texts, in addition to the built-in ones; see docs/reference/models.md.
model:
  # A name on Hugging Face, which each node downloads once into its volume, or a folder in one of
  # extraVolumeMounts. With url, the name of the endpoint's model.
  name: ""
  # An endpoint with OpenAI's embeddings API, and the number of components of its vectors.
  url: ""
  dimensions: 0

# The volume of each node. It holds the vectors and payloads of all points, and up to 1 GiB for the
# log of the cluster.
persistence:
  size: 20Gi
  # Empty: the default class. The disks need a fast fsync, because each write waits until a majority
  # of the nodes has synced it.
  storageClass: ""

# vectord takes three quarters of the memory limit.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# The service of clients, on ports 6333 (HTTP), 6334 (gRPC) and 6335 (vectord's own protocol).
service:
  type: ClusterIP
  annotations: {}

# hard: no two nodes on one machine; soft: where possible; none.
antiAffinity: hard
# The label that identifies a machine. To spread the nodes over zones, use
# topology.kubernetes.io/zone.
antiAffinityTopologyKey: kubernetes.io/hostname

# How many nodes may be down at a time because machines are drained. With three nodes, more than one
# stops all writes.
podDisruptionBudget:
  maxUnavailable: 1

# How long a pod keeps serving before its node gets the signal to stop. Load balancers need this
# time to take the pod out.
stopDelaySeconds: 10

# How long a node may take after the signal; it needs up to 10 seconds. A leader first hands over
# the leadership.
terminationGracePeriodSeconds: 30

# Further arguments of vectord serve, such as ["--log-format", "json"], and environment of the container.
extraArgs: []
extraEnv: []

# Further volumes of each pod, and where the container mounts them, in the form of Kubernetes.
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
