{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: {{ if eq .Values.workload.kind "Sidecar" }}PodMonitor{{ else }}ServiceMonitor{{ end }}
metadata:
  name: {{ include "authmesh.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labelsWith" (dict "root" . "labels" .Values.metrics.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- if eq .Values.workload.kind "Sidecar" }}
      {{- include "authmesh.memberLabel" . | nindent 6 }}
  podMetricsEndpoints:
    - port: authmesh
      {{- else }}
      {{- include "authmesh.selector" . | nindent 6 }}
  endpoints:
    - port: {{ include "authmesh.scheme" . }}
      {{- end }}
      path: /metrics
      {{- if include "authmesh.serverUsesTls" . }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the address of each pod, which is not in the certificate.
        serverName: {{ include "authmesh.tlsServerName" . | quote }}
        {{- with .Values.tls.caSecretKey }}
        ca:
          secret:
            name: {{ $.Values.tls.existingSecret }}
            key: {{ . }}
        {{- end }}
      {{- end }}
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      scrapeTimeout: {{ .Values.metrics.serviceMonitor.scrapeTimeout }}
      # The alerts and the dashboard need a fixed job label, regardless of the Service name.
      relabelings:
        - targetLabel: job
          replacement: {{ include "authmesh.fullname" . }}
{{- end }}
