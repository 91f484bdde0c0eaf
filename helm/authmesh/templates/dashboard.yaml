{{- if .Values.metrics.dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "authmesh.fullname" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labelsWith" (dict "root" . "labels" .Values.metrics.dashboard.labels) | nindent 4 }}
  {{- with .Values.metrics.dashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  authmesh.json: |-
    {{- .Files.Get "dashboards/authmesh.json" | nindent 4 }}
{{- end }}
