{{/* The environment variables of a node. */}}

{{/* The chart's variables, and then workload.extraEnv. Server-side apply refuses a name that occurs twice, so the chart's gives way. */}}
{{- define "authmesh.variables" -}}
{{- $replaced := list -}}
{{- if not (include "authmesh.runsWithRepeatedVariables" .) -}}
{{- range .Values.workload.extraEnv -}}{{- $replaced = append $replaced .name -}}{{- end -}}
{{- end -}}
{{- /* The user's POD_IP comes after the gossip address, and may have another value. */ -}}
{{- $ipVariable := ternary "GOSSIP_POD_IP" "POD_IP" (has "POD_IP" $replaced) -}}
{{- $variables := list -}}
{{- range include "authmesh.ownVariables" (dict "root" . "ipVariable" $ipVariable) | fromYamlArray -}}
{{- if not (has .name $replaced) -}}{{- $variables = append $variables . -}}{{- end -}}
{{- end -}}
{{- concat $variables (default list .Values.workload.extraEnv) | toYaml -}}
{{- end -}}

{{/* Takes (dict "root" $ "ipVariable" NAME). */}}
{{- define "authmesh.ownVariables" -}}
{{- $root := .root -}}
- name: AUTHMESH_CONFIG
  value: /etc/authmesh/authmesh.toml
- name: AUTHMESH_CLUSTER_NODE
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
{{- if include "authmesh.hasUniqueNames" $root }}
- name: AUTHMESH_CLUSTER_UNIQUE_NAMES
  value: "true"
{{- end }}
{{- if include "authmesh.needsStateInMemory" $root }}
- name: XDG_STATE_HOME
  value: /run/authmesh-state
{{- end }}
{{- if $root.Values.gossip.enabled }}
- name: {{ .ipVariable }}
  valueFrom:
    fieldRef:
      fieldPath: status.podIP
{{- with include "authmesh.advertise" . }}
- name: AUTHMESH_GOSSIP_ADVERTISE
  value: {{ quote . }}
{{- end }}
{{- end }}
{{- if $root.Values.tls.existingSecret }}
# Variables, because during a rollout the ConfigMap also reaches pods that have other probes and no certificate.
- name: AUTHMESH_TLS_CERT_FILE
  value: /run/secrets/authmesh/tls.crt
- name: AUTHMESH_TLS_KEY_FILE
  value: /run/secrets/authmesh/tls.key
{{- if $root.Values.config.tls.listeners }}
- name: AUTHMESH_TLS_LISTENERS
  value: {{ include "authmesh.tlsListeners" $root | fromJsonArray | join "," | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
A pod's gossip address, or nothing. Takes (dict "root" $ "ipVariable" NAME). With [::], the pod's address may be of either family,
and no spelling fits both. The node then advertises the address from which it reaches its seeds.
*/}}
{{- define "authmesh.advertise" -}}
{{- if and .root.Values.gossip.enabled (ne .root.Values.bindAddress "[::]") -}}
{{- printf "$(%s):%d" .ipVariable (int64 .root.Values.gossip.port) -}}
{{- end -}}
{{- end -}}
