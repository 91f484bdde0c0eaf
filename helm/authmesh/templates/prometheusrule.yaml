{{- if .Values.metrics.prometheusRule.enabled }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- $t := $rule.thresholds }}
{{- $job := printf "job=%q" (include "authmesh.fullname" .) }}
{{- $alerts := tpl (.Files.Get "files/alerts.yaml") (dict "Template" .Template "job" $job "t" $t) | fromYamlArray }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "authmesh.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labelsWith" (dict "root" . "labels" $rule.labels) | nindent 4 }}
spec:
  groups:
    - name: {{ include "authmesh.fullname" . }}
      rules:
        {{- range $alerts }}
        {{- if not (has .alert $rule.disabled) }}
        - alert: {{ .alert }}
          expr: {{ .expr | trim | quote }}
          {{- with .for }}
          for: {{ . }}
          {{- end }}
          labels:
            severity: {{ .severity }}
          annotations:
            summary: {{ .summary | quote }}
            description: {{ .description | trim | quote }}
            {{- if $rule.runbookUrl }}
            runbook_url: {{ printf "%s#%s" $rule.runbookUrl (lower .alert) }}
            {{- else }}
            runbook: {{ printf "docs/reference/alerts.md#%s" (lower .alert) }}
            {{- end }}
        {{- end }}
        {{- end }}
{{- end }}
