{{- if .Values.ingress.host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "roost.name" . }}
  labels: {{- include "roost.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.ingress.annotations | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  tls:
    - hosts: [{{ .Values.ingress.host | quote }}]
      {{- with .Values.ingress.tlsSecret }}
      secretName: {{ . | quote }}
      {{- end }}
  rules:
    - host: {{ .Values.ingress.host | quote }}
      http:
        paths:
          {{- if .Values.phones.enabled }}
          - path: /phone
            pathType: Prefix
            backend:
              service: {name: {{ include "roost.name" . }}-phones, port: {name: public}}
          {{- end }}
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ include "roost.name" . }}-web, port: {name: public}}
{{- end }}
