image:
  repository: quorate
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of voters, and of pods.
size: 3
# Whether a job runs `quorate ctl cluster resize` before each upgrade. Without it, run that command
# yourself before you change the size.
resizeJob: true

# The Secret whose key `quorate.secret` has the file of `quorate secret new`. The default is the
# name of the release.
secretName: ""
# More names and addresses by which clients reach the cluster, such as that of a load balancer.
certificateHosts: []
clusterDomain: cluster.local

storage:
  # Kubernetes refuses a change of this value. To get more space later, edit each claim.
  size: 8Gi
  # Empty for the default class.
  className: ""

backup:
  # For example s3://BUCKET/quorate?region=REGION. Empty for no backup. Pods share no folder.
  url: ""
  # Empty for the server's default.
  retention: ""
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""

monitoring:
  # Whether pods have the annotations prometheus.io/scrape and prometheus.io/port.
  annotations: true
  # Whether there is a PodMonitor for the Prometheus Operator, and its labels.
  podMonitor: false
  labels: {}

# The container's limit. The member's own is a tenth lower, so that it is not killed.
memoryMiB: 2048
requests: {cpu: 200m, memory: 256Mi}

# More flags of the server, such as --quota-backend-bytes=4294967296.
extraArgs: []
serviceAccountName: ""
nodeSelector: {}
tolerations: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
