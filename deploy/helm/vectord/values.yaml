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
# the chart would change with every rendering. If existing names a Secret with the keys `api-key`
# and `cluster-secret`, the chart uses that Secret and ignores apiKey and cluster.
secret:
  existing: ""
  apiKey: ""
  cluster: ""

cluster:
  # The cluster refuses nodes that use another cluster name.
  name: vectord
  # Whether node 0 may begin a cluster when it has no data and no other node knows of one, as at the
  # first installation. Set it to false afterwards. If all nodes are down and node 0 has lost its
  # volume, node 0 then waits for the others instead of beginning a new cluster.
  begin: true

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

podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
