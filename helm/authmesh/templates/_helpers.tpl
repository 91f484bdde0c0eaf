{{/* Names, labels, images. */}}

{{- define "authmesh.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* At most 40 characters: suffixes and the hashes that controllers append must fit into a label's 63. */}}
{{- define "authmesh.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- $name := include "authmesh.name" . -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "authmesh.clusterName" -}}
{{- default (include "authmesh.fullname" .) .Values.cluster.name -}}
{{- end -}}

{{- define "authmesh.selector" -}}
app.kubernetes.io/name: {{ include "authmesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: node
{{- end -}}

{{- define "authmesh.valkey.selector" -}}
app.kubernetes.io/name: {{ include "authmesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: valkey
{{- end -}}

{{/* Merges a list of maps into YAML that has no key twice. Later maps win, even with an empty value, which `merge` would skip. */}}
{{- define "authmesh.mergeMaps" -}}
{{- $merged := dict -}}
{{- range . -}}
{{- range $key, $value := . -}}{{- $_ := set $merged $key $value -}}{{- end -}}
{{- end -}}
{{- toYaml $merged -}}
{{- end -}}

{{/* Labels of an object; no component, since most objects belong to several. Selectors use the name and the instance. */}}
{{- define "authmesh.labels" -}}
{{- $defaults := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/part-of" "authmesh" -}}
{{- $_ := set $defaults "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") -}}
{{- $selected := dict "app.kubernetes.io/name" (include "authmesh.name" .) "app.kubernetes.io/instance" .Release.Name -}}
{{- include "authmesh.mergeMaps" (list $defaults .Values.commonLabels $selected) -}}
{{- end -}}

{{/* Labels of an object that has further ones. Takes (dict "root" $ "labels" MAP). */}}
{{- define "authmesh.labelsWith" -}}
{{- include "authmesh.mergeMaps" (list (include "authmesh.labels" .root | fromYaml) .labels) -}}
{{- end -}}

{{/* Labels of a pod. Takes (dict "root" $ "selector" YAML), and optionally "labels". No value overrides the selector. */}}
{{- define "authmesh.podLabels" -}}
{{- include "authmesh.mergeMaps" (list .root.Values.commonLabels .labels (fromYaml .selector)) -}}
{{- end -}}

{{/* Nodes are found by this label, so that pods of yours with a sidecar are found as well. */}}
{{- define "authmesh.memberLabel" -}}
authmesh.dev/cluster: {{ include "authmesh.fullname" . }}
{{- end -}}

{{/* Takes (dict "root" $ "image" MAP "default" TAG). */}}
{{- define "authmesh.image" -}}
{{- $repository := .image.repository -}}
{{- $registry := (.root.Values.global).imageRegistry -}}
{{- if and $registry .root.Values.useGlobalImageRegistry -}}
{{- /* As in Docker, the first part of a name is a registry if it has a dot or a port, or is localhost. */ -}}
{{- $repository = printf "%s/%s" (trimSuffix "/" $registry) (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") -}}
{{- end -}}
{{- if .image.digest -}}
{{- printf "%s@%s" $repository .image.digest -}}
{{- else -}}
{{- printf "%s:%s" $repository (default .default .image.tag) -}}
{{- end -}}
{{- end -}}

{{/* The pull secrets of a pod, or nothing. Charts disagree on whether the global value is a name, {name: NAME}, or a list of either. */}}
{{- define "authmesh.imagePullSecrets" -}}
{{- $secrets := default list .Values.imagePullSecrets -}}
{{- $global := (.Values.global).imagePullSecrets -}}
{{- range ternary $global (list $global) (kindIs "slice" $global) -}}
{{- $name := . -}}
{{- if kindIs "map" . -}}{{- $name = .name -}}{{- end -}}
{{- with $name -}}{{- $secrets = append $secrets (dict "name" (toString .)) -}}{{- end -}}
{{- end -}}
{{- with $secrets -}}{{- uniq . | toYaml -}}{{- end -}}
{{- end -}}

{{- define "authmesh.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "authmesh.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "authmesh.headless" -}}
{{ include "authmesh.fullname" . }}-gossip
{{- end -}}

{{- define "authmesh.keyRingSecret" -}}
{{- default (printf "%s-key-ring" (include "authmesh.fullname" .)) .Values.keyRing.existingSecret -}}
{{- end -}}

{{- define "authmesh.keyRingKey" -}}
{{- if .Values.keyRing.existingSecret -}}{{ .Values.keyRing.existingSecretKey }}{{- else -}}key-ring{{- end -}}
{{- end -}}

{{- define "authmesh.adminSecret" -}}
{{- default (printf "%s-admin" (include "authmesh.fullname" .)) .Values.admin.existingSecret -}}
{{- end -}}

{{- define "authmesh.adminKey" -}}
{{- if .Values.admin.existingSecret -}}{{ .Values.admin.existingSecretKey }}{{- else -}}token{{- end -}}
{{- end -}}

{{- define "authmesh.cacheSecret" -}}
{{- default (printf "%s-cache" (include "authmesh.fullname" .)) .Values.cacheApi.existingSecret -}}
{{- end -}}

{{- define "authmesh.cacheKey" -}}
{{- if .Values.cacheApi.existingSecret -}}{{ .Values.cacheApi.existingSecretKey }}{{- else -}}token{{- end -}}
{{- end -}}

{{/* "true" where nodes share a Redis. */}}
{{- define "authmesh.hasRedis" -}}
{{- if or .Values.valkey.enabled .Values.redis.url -}}true{{- end -}}
{{- end -}}

{{/* The URLs of Redis as a JSON list. */}}
{{- define "authmesh.redisUrls" -}}
{{- if .Values.valkey.enabled -}}
{{- $urls := list -}}
{{- range $index := until (int .Values.valkey.primaries) -}}
{{- $urls = append $urls (printf "rediss://%s-%d.%s.%s.svc:6379" (include "authmesh.valkey" $) $index (include "authmesh.valkey" $) $.Release.Namespace) -}}
{{- end -}}
{{- toJson $urls -}}
{{- else if kindIs "string" .Values.redis.url -}}
{{- $urls := list -}}
{{- range splitList "," .Values.redis.url -}}{{- $urls = append $urls (trim .) -}}{{- end -}}
{{- without $urls "" | toJson -}}
{{- else -}}
{{- default list .Values.redis.url | toJson -}}
{{- end -}}
{{- end -}}

{{/* The secret with the client certificate for Redis, if there is one. */}}
{{- define "authmesh.redisClientSecret" -}}
{{- if .Values.redis.tls.certManager.enabled -}}
{{ include "authmesh.fullname" . }}-redis-client
{{- else -}}
{{ .Values.redis.tls.clientSecret }}
{{- end -}}
{{- end -}}

{{- define "authmesh.valkey" -}}
{{ include "authmesh.fullname" . }}-valkey
{{- end -}}

{{- define "authmesh.valkeyTlsSecret" -}}
{{- if eq .Values.valkey.tls.mode "existingSecret" -}}
{{ .Values.valkey.tls.existingSecret }}
{{- else -}}
{{ include "authmesh.valkey" . }}-tls
{{- end -}}
{{- end -}}

{{/* "true" on OpenShift, whose policy restricted-v2 refuses pods that choose their user or group: it gives them those of the namespace. */}}
{{- define "authmesh.openshift" -}}
{{- $wanted := toString .Values.openshift -}}
{{- if or (eq $wanted "true") (and (ne $wanted "false") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}true{{- end -}}
{{- end -}}

{{/* The restricted pod security standard, and more. */}}
{{- define "authmesh.podSecurity" -}}
runAsNonRoot: true
{{- if not (include "authmesh.openshift" .) }}
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile:
  type: RuntimeDefault
{{- end -}}

{{- define "authmesh.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
runAsNonRoot: true
seccompProfile:
  type: RuntimeDefault
capabilities:
  drop: [ALL]
{{- end -}}
