# Objects have the name of the release, or RELEASE-nameOverride, or fullnameOverride. Set one of these
# if the chart is a dependency. Never change the name later: the pods would get new, empty volumes.
nameOverride: ""
fullnameOverride: ""

image:
  # global.imageRegistry, if set, replaces the registry in this name.
  repository: quorate
  # Empty for the chart's appVersion. Quote a tag such as "1.10", which YAML reads as 1.1.
  tag: latest
  # sha256:..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Each is NAME or {name: NAME}.
  pullSecrets: []

# The number of voters, and of pods.
size: 3
# Whether a job runs `quorate ctl cluster resize` before each upgrade. Without it, run that command
# yourself before you change the size.
resizeJob: true
# Whether a job replaces outdated pods after each upgrade. It has a Role for these pods. Without it,
# delete them yourself: one at a time, while all others are ready.
rolloutJob: true
jobs:
  # How long a rollout or a recovery may take. If you raise this, raise Helm's --timeout of 5m, too.
  timeoutSeconds: 270
  # REGISTRY/REPOSITORY:TAG, if the members' image is older than this chart.
  image: ""
  # Empty for 10m of a processor and 32Mi, with a limit of 128Mi.
  resources: {}
  podLabels: {}
  podAnnotations: {}

# The Secret whose key `quorate.secret` has the file of `quorate secret new`. The default is the
# name of the objects.
secretName: ""
# More names and addresses by which clients reach the cluster, such as that of a load balancer.
certificateHosts: []
clusterDomain: cluster.local
# The service for clients.
service:
  # Empty for ClusterIP.
  type: ""
  annotations: {}

storage:
  # Neither value can change after the installation. To get more space later, edit each claim.
  size: 8Gi
  # Empty for the default class, or "-" for volumes without a class.
  className: ""

backup:
  # For example s3://BUCKET/quorate?region=REGION. Empty for no backup.
  # A folder must be on a volume in extraVolumes that all pods share.
  url: ""
  # Empty for the server's default.
  retention: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # A Secret whose key `backup.key` encrypts the backup.
  keySecretName: ""

# If all volumes are empty, the cluster starts from a backup, with the two Secrets above. Volumes
# that have data are never touched.
restore:
  # The URL of the backup. While there is no backup, empty pods wait.
  from: ""
  # A time such as "2026-03-01T09:41:00Z". Empty for the newest state.
  at: ""
  # Only needed if the pods' logs ask for it.
  timeline: ""

recover:
  # Whether a job runs `quorate ctl cluster recover` before each upgrade. If most volumes are lost,
  # the cluster goes on with the data of one pod. Leave it off for Argo CD's first sync, which would
  # fail: the job waits for pods that do not exist yet.
  enabled: false
  # The name of that pod. Empty for the one with the newest data.
  member: ""
  # Whether pods that do not answer count as lost, too. Never leave this on.
  force: false

monitoring:
  # Whether pods have the annotations prometheus.io/scrape and prometheus.io/port.
  annotations: true
  # Whether there is a PodMonitor for the Prometheus Operator, and its labels.
  podMonitor: false
  labels: {}

# The container's limit. The member's own is a tenth lower, so that it is not killed.
memoryMiB: 2048
requests: {cpu: 200m, memory: 256Mi}
# Requests and limits as Kubernetes takes them. They take precedence over the two values above.
# Those still apply to what you leave out, and no request may be above its limit.
resources: {}

# More flags of the server, such as --quota-backend-bytes=4294967296.
extraArgs: []
# More of these for the members, as Kubernetes takes them.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For all objects. Pods get the labels, too.
commonLabels: {}
commonAnnotations: {}
# For the members' pods.
podLabels: {}
podAnnotations: {}

# Members prefer different nodes, unless this has a podAntiAffinity.
affinity: {}
# The labelSelector is that of the members, unless you give one. DoNotSchedule makes it a rule.
topologySpreadConstraints:
  - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
priorityClassName: ""
# The members' account, for example for a role that may use the bucket.
serviceAccountName: ""
nodeSelector: {}
tolerations: []
podSecurityContext:
  # Set this to false if the platform chooses the user and the group, as OpenShift does.
  enabled: true
  runAsNonRoot: true
  runAsUser: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
