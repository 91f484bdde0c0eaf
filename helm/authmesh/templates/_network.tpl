{{/* Parts of network policies. */}}

{{/* Name servers. Their pods listen on 5353 on OpenShift, behind a Service at 53. */}}
{{- define "authmesh.names" -}}
# DNS.
- ports:
    {{- range list 53 5353 }}
    - port: {{ . }}
      protocol: UDP
    - port: {{ . }}
      protocol: TCP
    {{- end }}
{{- end -}}

{{/*
Who is a member: pods of this release, and what gossip.extraSeeds names. A Service among them stands for the members of another release, in the
namespace that its name tells.
*/}}
{{- define "authmesh.members" -}}
- podSelector:
    matchLabels:
      {{- include "authmesh.memberLabel" . | nindent 6 }}
{{- $namespaces := list }}
{{- range .Values.gossip.extraSeeds }}
{{- $host := regexReplaceAll ":[0-9]+$" . "" }}
{{- if regexMatch "^[0-9.]+$" $host }}
- ipBlock:
    cidr: {{ $host }}/32
{{- else if hasPrefix "[" $host }}
- ipBlock:
    cidr: {{ trimAll "[]" $host }}/128
{{- else if regexMatch "^[^.]+$" $host }}
{{- $namespaces = append $namespaces $.Release.Namespace }}
{{- else if regexMatch "^[^.]+\\.[^.]+(\\.svc(\\..+)?)?$" $host }}
{{- $namespaces = append $namespaces (index (splitList "." $host) 1) }}
{{- end }}
{{- end }}
{{- range $namespaces | uniq | sortAlpha }}
- namespaceSelector:
    matchLabels:
      kubernetes.io/metadata.name: {{ . }}
  podSelector:
    matchExpressions:
      - key: authmesh.dev/cluster
        operator: Exists
{{- end }}
{{- with .Values.networkPolicy.members }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/*
The OpenTelemetry collectors, as JSON: their `ports`, and the variables whose port is `unknown` until a pod starts. As in a node,
AUTHMESH_TELEMETRY_ENDPOINT overrides the configuration, and both override OpenTelemetry's own variables.
*/}}
{{- define "authmesh.collectors" -}}
{{- $variables := dict -}}
{{- range .Values.workload.extraEnv -}}
{{- $value := ternary (printf "$(%s)" .name) (toString (default "" .value)) (not (empty .valueFrom)) -}}
{{- range $name, $earlier := $variables -}}{{- $value = replace (printf "$(%s)" $name) $earlier $value -}}{{- end -}}
{{- $_ := set $variables .name $value -}}
{{- end -}}

{{- $urls := pick $variables "OTEL_EXPORTER_OTLP_ENDPOINT" "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT" "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT" -}}
{{- with dig "endpoint" "" .Values.config.telemetry -}}{{- $urls = dict "config.telemetry.endpoint" . -}}{{- end -}}
{{- with $variables.AUTHMESH_TELEMETRY_ENDPOINT -}}{{- $urls = dict "AUTHMESH_TELEMETRY_ENDPOINT" . -}}{{- end -}}

{{- $ports := list -}}
{{- $unknown := list -}}
{{- range $name, $url := $urls -}}
{{- $origin := regexFind "^https?://[^/?#]+" (lower $url | trim) -}}
{{- $port := regexFind ":[0-9]+$" $origin | trimPrefix ":" -}}
{{- if $port -}}
{{- $ports = append $ports (atoi $port) -}}
{{- else if contains "$(" (default $url $origin) -}}
{{- $unknown = append $unknown $name -}}
{{- else if $origin -}}
{{- $ports = append $ports (ternary 443 80 (hasPrefix "https" $origin)) -}}
{{- end -}}
{{- end -}}
{{- dict "ports" $ports "unknown" $unknown | toJson -}}
{{- end -}}
