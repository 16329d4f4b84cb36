apiVersion: v1
kind: Service
metadata:
  name: {{ include "roost.name" . }}
  labels: {{- include "roost.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "roost.selector" . | nindent 4 }}
  # Every pod serves both ports, but a browser's event stream resumes only on the same pod.
  sessionAffinity: {{ .Values.service.sessionAffinity | default (ternary "None" "ClientIP" (eq .Values.service.type "LoadBalancer")) }}
  ports:
    {{- if or (eq .Values.service.type "ClusterIP") .Values.service.exposeDashboard (not .Values.broker.enrollment) }}
    - {name: http, port: {{ .Values.dashboard.port }}, targetPort: http}
    {{- end }}
    {{- if .Values.broker.enrollment }}
    - {name: enrollment, port: {{ include "roost.enrollmentPort" . }}, targetPort: enrollment}
    {{- end }}
---
# The plain HTTP ports, which stay inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roost.name" . }}-web
  labels: {{- include "roost.labels" . | nindent 4 }}
spec:
  selector: {{- include "roost.selector" . | nindent 4 }}
  sessionAffinity: ClientIP
  ports:
    - {name: http, port: {{ .Values.dashboard.port }}, targetPort: http}
    {{- if .Values.ingress.host }}
    - {name: public, port: {{ .Values.ingress.port }}, targetPort: public}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roost.name" . }}-pods
  labels: {{- include "roost.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "roost.selector" . | nindent 4 }}
{{- if .Values.phones.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roost.name" . }}-phones
  labels: {{- include "roost.labels" . | nindent 4 }}
  {{- if not .Values.ingress.host }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "roost.selector" . | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "roost.name" . }}-0
  {{- if .Values.ingress.host }}
  ports:
    - {name: public, port: {{ .Values.ingress.port }}, targetPort: public}
  {{- else }}
  type: {{ .Values.service.type }}
  ports:
    - {name: phones, port: 8470, targetPort: phones}
    - {name: phones-trust, port: 8471, targetPort: phones-trust}
  {{- end }}
{{- end }}
