{{/* The name of the release's objects, short enough for the suffixes that Kubernetes adds. */}}
{{- define "roost.name" -}}
{{- ternary .Release.Name (printf "%s-roost" .Release.Name) (contains "roost" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "roost.selector" -}}
app.kubernetes.io/name: roost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "roost.labels" -}}
{{ include "roost.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The enrollment server listens two ports above the broker's port for devices. */}}
{{- define "roost.enrollmentPort" -}}
{{- add 2 (splitList ":" .Values.broker.url | last | atoi) -}}
{{- end }}

{{/* Reject combinations of values that the schema cannot explain well. */}}
{{- define "roost.validate" -}}
{{- $_ := required "set image.repository to the image that you built from Roost's Dockerfile" .Values.image.repository }}
{{- $_ = required "set broker.url, such as mqtts://roost.example:8883" .Values.broker.url }}
{{- $_ = required "set s3.url, such as s3://bucket/prefix" .Values.s3.url }}
{{- $_ = required "set postgresql.url, or existingSecret to a Secret with ROOST_STORE_URL" (or .Values.postgresql.url .Values.existingSecret) }}
{{- with .Values.broker }}
{{- if and .enrollment (not (hasPrefix "mqtts://" .url)) }}
{{- fail (printf "broker.url is %s, but enrollment needs mqtts://; for your own broker, set broker.enrollment=false" .url) }}
{{- end }}
{{- if and .enrollment (or .username .password .caCertificate) }}
{{- fail "with broker.enrollment, Roost creates the broker's users and CA; to use your own, set broker.enrollment=false" }}
{{- end }}
{{- end }}
{{- if and .Values.ingress.host (not .Values.broker.enrollment) }}
{{- fail "ingress.host needs broker.enrollment: the public URL forwards only to brokers that Roost configures" }}
{{- end }}
{{- if and .Values.phones.enabled (not .Values.broker.enrollment) }}
{{- fail "phones.enabled needs broker.enrollment: the bridge's users and certificate come from a broker that Roost configures" }}
{{- end }}
{{- if ne (empty .Values.s3.accessKeyId) (empty .Values.s3.secretAccessKey) }}
{{- fail "set both s3.accessKeyId and s3.secretAccessKey, or neither" }}
{{- end }}
{{- end }}

{{/* The credentials that the values contain, by environment variable. */}}
{{- define "roost.credentials" -}}
{{- range $name, $value := dict
  "ROOST_STORE_URL" .Values.postgresql.url
  "AWS_ACCESS_KEY_ID" .Values.s3.accessKeyId
  "AWS_SECRET_ACCESS_KEY" .Values.s3.secretAccessKey
  "ROOST_USERNAME" .Values.broker.username
  "ROOST_PASSWORD" .Values.broker.password }}
{{- if $value }}
{{ $name }}: {{ $value | b64enc | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* The CA certificates that the values contain, by file name. */}}
{{- define "roost.certificates" -}}
{{- range $name := list "broker" "postgresql" "s3" }}
{{- with (get $.Values $name).caCertificate }}
{{ $name }}.pem: {{ . | quote }}
{{- end }}
{{- end }}
{{- end }}
