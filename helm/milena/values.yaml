# docs/kubernetes.md and docs/reference/helm.md explain these values. values.schema.json rejects unknown ones.

# The number of brokers. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3

controllers:
  # If false, the first brokers are also the controllers. This cannot change after the installation.
  separate: false
  # 1, 3, 5 or 7. Combined controllers are limited to the largest odd number of brokers.
  replicas: 3
  # These two apply to separate controllers only.
  storageSize: 5Gi
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  # Each of these that is not empty replaces the top-level value for separate controllers.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# global.imageRegistry replaces the registry in the repository, and global.imagePullSecrets adds to pullSecrets.
image:
  repository: milena
  # The default is the chart's appVersion.
  tag: ""
  # sha256:… replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Keys of server.properties, for all nodes. They replace the chart's defaults. Write a secret as ${env:VARIABLE}, and
# set the variable in extraEnv. Put numbers with more than 15 digits in quotes.
config: {}

# Each installation and upgrade creates these topics, adds partitions and sets configs. No topic is ever deleted.
#   - {name: orders, partitions: 12, replicationFactor: 3, config: {retention.ms: 86400000}}
topics: []

# These require auth.acls. An ACL that the chart has created is deleted when it is no longer listed. The optional fields
# are patternType (literal or prefixed), host and permission (allow or deny).
#   - {principal: "User:orders", resourceType: topic, name: orders, operations: [Read, Write]}
acls: []

storage:
  # If false, a pod loses its data when it is deleted. This is for tests, and cannot change after the installation.
  persistent: true
  size: 20Gi
  # The default is the cluster's default StorageClass.
  className: ""

# A node sizes its buffers to stay within the memory request.
resources:
  requests: {cpu: 250m, memory: 512Mi}

rack:
  # The label of the Kubernetes nodes that pods are spread over, and that becomes broker.rack. Reading it needs a
  # ClusterRole. An empty label disables both.
  label: topology.kubernetes.io/zone
  # Lets a consumer that sets client.rack read from a replica in its own zone.
  followerFetching: false

tls:
  # Encrypts all Kafka listeners, the console and the schema registry. This cannot change after the installation.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. The default is NAME-tls.
  secretName: ""
  # If set, the chart requests that Secret from cert-manager, for example {name: my-ca, kind: ClusterIssuer}.
  issuerRef: {}
  # The subject of the certificate, which is a super user. The default is CN=NAME.
  principal: ""
  # A ConfigMap or a Secret with the CAs that nodes trust instead of ca.crt. The default key is ca.crt.
  trustBundle: {configMapName: "", secretName: "", key: ""}

auth:
  # If there are users, clients must log in with SCRAM. This requires TLS.
  #   - {name: admin, secretName: kafka-admin, key: password, superUser: true}
  users: []
  # If true, all users except super users need ACLs.
  acls: false

service:
  # Of the Service for clients, and of the headless one.
  annotations: {}
  headlessAnnotations: {}

networkPolicy:
  # If true, only the nodes, the hooks and the mirror reach the internal and controller ports.
  enabled: false
  # The NetworkPolicy peers that reach the client, console and registry ports, and the metrics. An empty list allows all.
  clients: []
  metrics: []
  # Further ingress rules, for example for the ports of extraContainers.
  extraIngress: []

external:
  # NodePort or LoadBalancer creates one Service for each broker, and one for bootstrapping.
  type: ""
  # If set, a broker advertises POD.DOMAIN instead of the address of its load balancer or Kubernetes node.
  domain: ""
  # If set, this is the node port of the bootstrap Service, and the brokers use the following ones.
  firstNodePort: 0
  annotations: {}
  loadBalancerSourceRanges: []

console:
  enabled: false
  # A Secret with the key `token`, for a cluster without users. By default, each pod logs a token of its own.
  tokenSecretName: ""
  # Further host names under which browsers reach the console.
  hosts: []

schemaRegistry:
  enabled: false

tieredStorage:
  # s3://BUCKET/PREFIX, gs://…, az://… or file:///… enables tiered storage.
  url: ""
  # Options of the store, such as endpoint and region.
  options: {}
  # A Secret whose keys become variables, such as AWS_ACCESS_KEY_ID. serviceAccount.annotations is the alternative.
  credentialsSecretName: ""
  # A positive interval enables backups.
  backupIntervalMs: 0

mirror:
  # HOST:PORT of another Kafka cluster. If set, `milena mirror` copies that cluster into this one.
  from: ""
  # A Secret with the key client.properties, and any files that it names. It is mounted at /etc/milena/from.
  fromSecretName: ""
  # The same for this cluster, at /etc/milena/to. By default, the mirror connects as the nodes do, as a super user.
  toSecretName: ""
  # Regular expressions. The default is all groups, and all topics whose names do not begin with two underscores.
  topics: ""
  groups: ""
  # If true, this cluster keeps records that the source deletes early.
  standby: false
  # 0 is no limit.
  throttleBytesPerSecond: 0
  # The metrics need no login, so by default they name no topic if there are auth.users or a fromSecretName.
  namesInMetrics: false
  # Further flags, such as [--acls].
  extraArgs: []
  # The default is {requests: {cpu: 100m, memory: 128Mi}}.
  resources: {}
  podAnnotations: {}

metrics:
  # A Secret with the key `password`. Without it, a cluster with users omits the series that name topics or groups.
  passwordSecretName: ""
  serviceMonitor:
    enabled: false
    interval: 30s
    labels: {}

upgrade:
  # If true, an upgrade restarts pods even if that causes an outage, and does not validate `config`.
  force: false

hooks:
  # The default is {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: 500m, memory: 512Mi}}.
  resources: {}
  podAnnotations: {}

scaleDown:
  # What each broker may send and receive for the moves of a scale-down.
  throttleBytesPerSecond: 52428800

podDisruptionBudget:
  # Permits an eviction only while all other pods are ready and in sync.
  enabled: true

serviceAccount:
  # If false, the nodes use the existing account `name`, and the chart grants it their permissions.
  create: true
  # The default is NAME.
  name: ""
  annotations: {}

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# The default is the release's name, followed by "-milena" unless it contains that word.
fullnameOverride: ""
clusterDomain: cluster.local
terminationGracePeriodSeconds: 120
priorityClassName: ""
# For all resources and pods of the release.
commonLabels: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# For the pods of brokers and controllers. The init containers run before the chart's own.
extraContainers: []
extraInitContainers: []
