{{- if .Values.metrics.prometheusRule.enabled }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- $t := $rule.thresholds }}
{{- /* Releases in other namespaces may have the same job. The series of a site's own scrape job may have no namespace. */}}
{{- $selector := printf "job=%q, namespace=~\"%s|\"" (include "authmesh.fullname" .) .Release.Namespace }}
{{- $alerts := tpl (.Files.Get "files/alerts.yaml") (dict "Template" .Template "selector" $selector "t" $t) | fromYamlArray }}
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
            namespace: {{ $.Release.Namespace | quote }}
            severity: {{ .severity }}
          annotations:
            summary: {{ .summary | quote }}
            description: {{ .description | trim | quote }}
            {{- if $rule.runbookUrl }}
            runbook_url: {{ printf "%s#%s" $rule.runbookUrl (lower .alert) }}
            {{- else }}
            runbook: {{ printf "docs/run/monitoring.md#%s" (lower .alert) }}
            {{- end }}
        {{- end }}
        {{- end }}
{{- end }}
