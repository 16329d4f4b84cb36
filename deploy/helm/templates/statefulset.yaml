{{- include "roost.validate" . }}
{{- $name := include "roost.name" . }}
{{- $credentials := include "roost.credentials" . }}
{{- $certificates := include "roost.certificates" . }}
# A StatefulSet only for its stable host names, by which `roost doctor` lists servers. The state is
# in PostgreSQL and S3, so pods need no persistent volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "roost.labels" . | nindent 4 }}
spec:
  replicas: {{ add1 .Values.standbys }}
  serviceName: {{ $name }}-pods
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "roost.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "roost.labels" . | nindent 8 }}
      annotations:
        # Restarts the pods when a credential or certificate in the values changes.
        checksum/credentials: {{ print $credentials $certificates | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      # Otherwise a Service named roost-join would set ROOST_JOIN_PORT=tcp://…, which is invalid.
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "roost.selector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: server
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if .Values.phones.enabled }}
          # A standby's bridge does not listen, and a Service cannot find the leader, so one pod runs it.
          command: [sh, -c, 'case $POD_NAME in *-0) set -- "$@" --phones ;; esac; exec roost up "$@"', sh]
          {{- else }}
          command: [roost, up]
          {{- end }}
          args:
            - {{ print "--broker=" .Values.broker.url | quote }}
            {{- if .Values.broker.enrollment }}
            - {{ print "--listen=" .Values.listenAddress | quote }}
            {{- end }}
            {{- if .Values.ingress.host }}
            - {{ print "--public-url=https://" .Values.ingress.host | quote }}
            {{- $address := .Values.listenAddress }}
            - {{ printf (ternary "--public-listen=http://[%s]:%v" "--public-listen=http://%s:%v" (contains ":" $address)) $address .Values.ingress.port | quote }}
            {{- end }}
            - --dashboard-port={{ .Values.dashboard.port }}
            - --proplets=0
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          envFrom:
            {{- with .Values.existingSecret }}
            - secretRef: {name: {{ . | quote }}}
            {{- end }}
            {{- if $credentials }}
            - secretRef: {name: {{ $name }}-env}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- if .Values.phones.enabled }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- end }}
            - {name: HOME, value: /tmp}
            - {name: ROOST_STATE, value: /state/roost}
            - {name: ROOST_SUPERVISOR, value: kubernetes}
            - {name: ROOST_WORKLOADS, value: /workloads}
            - {name: ROOST_BLOB_URL, value: {{ .Values.s3.url | quote }}}
            - {name: ROOST_NO_SITE_FILE, value: "1"}
            - {name: ROOST_MDNS, value: "off"}
            - {name: ROOST_HTTP_HOST, value: {{ .Values.listenAddress | quote }}}
            - {name: ROOST_HTTP_PORT, value: {{ .Values.metricsPort | quote }}}
            - {name: ROOST_DASHBOARD_HOST, value: {{ .Values.listenAddress | quote }}}
            {{- with .Values.dashboard.corsOrigins }}
            - {name: ROOST_DASHBOARD_CORS_ORIGINS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- range $peer, $variable := dict "broker" "ROOST_CA_FILE" "postgresql" "PGSSLROOTCERT" "s3" "AWS_CA_BUNDLE" }}
            {{- if (get $.Values $peer).caCertificate }}
            - {name: {{ $variable }}, value: /ca/{{ $peer }}.pem}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: {{ .Values.dashboard.port }}}
            {{- if .Values.broker.enrollment }}
            - {name: enrollment, containerPort: {{ include "roost.enrollmentPort" . }}}
            {{- end }}
            {{- if .Values.ingress.host }}
            - {name: public, containerPort: {{ .Values.ingress.port }}}
            {{- end }}
            {{- if and .Values.phones.enabled (not .Values.ingress.host) }}
            - {name: phones, containerPort: 8470}
            - {name: phones-trust, containerPort: 8471}
            {{- end }}
            # `roost up` numbers the services' ports in this order. The fifth is the phone bridge's.
            {{- range $service, $offset := dict "manager" 0 "coordinator" 1 "model-server" 2 "dashboard" 3 "sum-server" 5 }}
            - {name: {{ $service }}, containerPort: {{ add $.Values.metricsPort $offset }}}
            {{- end }}
          # /livez also answers on a standby, and while the broker or storage is down. `roost up`
          # restarts its services itself, so this probe is a last resort.
          startupProbe:
            httpGet: {path: /livez, port: manager}
            periodSeconds: 5
            timeoutSeconds: 4
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: manager}
            periodSeconds: 15
            timeoutSeconds: 10
            failureThreshold: 8
          # The dashboard runs on standbys too, and is healthy while it is connected to the broker.
          readinessProbe:
            httpGet: {path: /healthz, port: dashboard}
            periodSeconds: 5
            timeoutSeconds: 4
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /state}
            - {name: tmp, mountPath: /tmp}
            - {name: workloads, mountPath: /workloads, readOnly: true}
            {{- if $certificates }}
            - {name: ca, mountPath: /ca, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: state, emptyDir: {sizeLimit: {{ .Values.cacheSize }}}}
        - {name: tmp, emptyDir: {sizeLimit: {{ .Values.cacheSize }}}}
        - {name: workloads, configMap: {name: {{ $name }}-workloads}}
        {{- if $certificates }}
        - {name: ca, configMap: {name: {{ $name }}-ca}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
