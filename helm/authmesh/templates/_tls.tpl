{{/* TLS on the listeners. */}}

{{/* The names of the listeners that use TLS, as a JSON list. */}}
{{- define "authmesh.tlsListeners" -}}
{{- if not .Values.tls.existingSecret -}}
[]
{{- else -}}
{{- include "authmesh.words" (default (list "server" "admin" "logout" "cache_api" "tokens") .Values.config.tls.listeners) -}}
{{- end -}}
{{- end -}}

{{/* "true" if port 8400 uses TLS. It serves forward auth, probes and metrics. */}}
{{- define "authmesh.serverUsesTls" -}}
{{- if has "server" (include "authmesh.tlsListeners" . | fromJsonArray) -}}true{{- end -}}
{{- end -}}

{{/* The scheme of port 8400. It is also the port's name, from which service meshes infer the protocol. */}}
{{- define "authmesh.scheme" -}}
{{- if include "authmesh.serverUsesTls" . -}}https{{- else -}}http{{- end -}}
{{- end -}}

{{/* The host name for which clients verify the certificate. */}}
{{- define "authmesh.tlsServerName" -}}
{{- $service := printf "%s.%s.svc" (include "authmesh.fullname" .) .Release.Namespace -}}
{{- default (ternary "localhost" $service (eq .Values.workload.kind "Sidecar")) .Values.tls.serverName -}}
{{- end -}}

{{- define "authmesh.checkTls" -}}
{{- $v := .Values -}}
{{- $variables := list -}}
{{- range $v.workload.extraEnv -}}{{- $variables = append $variables .name -}}{{- end -}}
{{- range $name, $value := dict "AUTHMESH_TLS_CERT_FILE" "tls.existingSecret" "AUTHMESH_TLS_KEY_FILE" "tls.existingSecret" "AUTHMESH_TLS_LISTENERS" "config.tls.listeners" -}}
{{- if has $name $variables -}}
{{- fail (printf "workload.extraEnv sets %s, which the probes and Services would not follow: set %s instead" $name $value) -}}
{{- end -}}
{{- end -}}
{{- if $v.tls.existingSecret -}}
{{- $tokens := or (ne (default "off" ($v.config.tokens).listen) "off") (has "AUTHMESH_TOKENS_LISTEN" $variables) -}}
{{- $enabled := dict "server" true "admin" $v.admin.enabled "logout" $v.logout.enabled "cache_api" $v.cacheApi.enabled "tokens" $tokens -}}
{{- $isUsed := false -}}
{{- range include "authmesh.tlsListeners" . | fromJsonArray -}}{{- $isUsed = or $isUsed (get $enabled .) -}}{{- end -}}
{{- if not $isUsed -}}
{{- fail "config.tls.listeners names only disabled listeners, so none would use TLS: enable one of them, or remove config.tls.listeners" -}}
{{- end -}}
{{- else if or $v.config.tls $v.tls.serverName -}}
{{- fail (printf "%s is set, but tls.existingSecret is empty, so the listeners would use plain HTTP: set it to a Secret with tls.crt and tls.key" (ternary "tls.serverName" "config.tls" (empty $v.config.tls))) -}}
{{- end -}}
{{- end -}}
