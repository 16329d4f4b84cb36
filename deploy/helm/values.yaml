# See docs/guides/operations/kubernetes.md.

image:
  # Required. Roost publishes no images: build the Dockerfile and push it to your registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets with registry credentials.
  pullSecrets: []

# Servers in addition to the first. All pods are identical, and PostgreSQL elects the leaders.
standbys: 1

# A Secret whose keys become environment variables, instead of the credentials below:
# ROOST_STORE_URL, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, ROOST_USERNAME and ROOST_PASSWORD.
existingSecret: ""

postgresql:
  # postgresql://user:password@host/database?sslmode=verify-full. Required without existingSecret.
  url: ""
  # A private CA, in PEM format: --set-file postgresql.caCertificate=ca.pem
  caCertificate: ""

s3:
  # Required: s3://bucket/prefix, with ?endpoint=https://host unless it is Amazon S3.
  url: ""
  # Omit the keys to use the service account's cloud identity.
  accessKeyId: ""
  secretAccessKey: ""
  caCertificate: ""

broker:
  # Required: mqtts://host:port, or mqtt://host:port without enrollment.
  url: ""
  # true: the broker hosts run `roost broker serve`, and Roost manages certificates and users.
  # false: the broker is your own, and the servers connect with the credentials below.
  enrollment: true
  username: ""
  password: ""
  caCertificate: ""

dashboard:
  port: 8080
  # Origins whose pages may call the REST API, such as https://app.example.
  corsOrigins: []

# The first of six ports for /metrics, /healthz and /livez. They have no authentication.
metricsPort: 9101

# The address that the pods listen on. "$(POD_IP)" also works, but not with `kubectl port-forward`.
listenAddress: 0.0.0.0

# Additional workload bindings, by file name. The name of a built-in file replaces that file.
workloads: {}

# One HTTPS port for enrollment, devices and the dashboard.
ingress:
  # The public host name, such as fleet.example. Default: no Ingress.
  host: ""
  className: ""
  # The Secret with its certificate. Default: the controller's certificate.
  tlsSecret: ""
  # The controller must allow WebSockets, large request bodies and slow responses.
  annotations: {}
  # The plain HTTP port on which the pods serve the Ingress.
  port: 8880

# The phone bridge, which runs in the first pod and gets the Service NAME-phones. Needs broker.enrollment.
phones:
  enabled: false

# Exposes the enrollment server and the phone bridge to devices that do not use the Ingress.
service:
  type: ClusterIP
  # ClientIP or None. Default: None for a LoadBalancer, as AWS requires, and otherwise ClientIP.
  sessionAffinity: ""
  # Whether a NodePort or LoadBalancer exposes the plain HTTP dashboard along with enrollment.
  exposeDashboard: false
  annotations: {}

serviceAccount:
  # For example, the cloud role that grants access to the bucket.
  annotations: {}

resources:
  requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 2Gi}
  limits: {memory: 2Gi}

# The limit for a pod's cache of models and updates, which is on the node's disk.
cacheSize: 20Gi

# Further settings, as Kubernetes EnvVar objects; see docs/reference/settings.md.
extraEnv: []
# Further options of `roost up`.
extraArgs: []
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
# Default: prefer a different node for each pod.
affinity: {}
