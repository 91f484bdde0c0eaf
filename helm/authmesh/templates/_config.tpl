{{/*
authmesh.toml: every section of `config`, with what the chart knows itself, then issuers and routes. It holds paths of secrets, and never one
of them.
*/}}

{{- define "authmesh.config" -}}
{{- /* Without this line, a running node would take the file for a truncated one, and keep its routes. */ -}}
{{- if not .Values.routes -}}
routes = []
{{ end -}}
{{- include "authmesh.sections" (include "authmesh.settings" . | fromJson) }}
{{- range .Values.issuers }}
{{- $table := . }}
{{- if include "authmesh.isOwnCluster" . }}
{{- $files := "/run/secrets/authmesh-service-account" }}
{{- $table = mergeOverwrite (dict "http" (dict "ca_file" (printf "%s/ca.crt" $files) "token_file" (printf "%s/token" $files))) (deepCopy .) }}
{{- end }}
[[issuers]]
{{- include "authmesh.toml.table" (dict "path" "issuers" "table" $table) }}
{{ end }}
{{- range .Values.routes }}
[[routes]]
{{- include "authmesh.toml.table" (dict "path" "routes" "table" .) }}
{{ end }}
{{- end -}}

{{/* The sections of authmesh.toml, as JSON. */}}
{{- define "authmesh.settings" -}}
{{- $sections := mergeOverwrite (dict "log" (dict "format" "json")) (deepCopy .Values.config) (include "authmesh.ownSettings" . | fromJson) -}}
{{- /* The listeners with TLS are in a variable of the pod. */ -}}
{{- $_ := set $sections "tls" (omit $sections.tls "listeners") -}}
{{- $text := include "authmesh.sections" $sections -}}
{{- if and (not (hasKey $sections.cluster "existing")) (include "authmesh.moves" (dict "root" . "config" $text)) -}}
{{- $_ := set $sections.cluster "existing" true -}}
{{- end -}}
{{- toJson $sections -}}
{{- end -}}

{{/* A checksum of the settings that need a restart. A running node reloads its routes, audiences, clients and followers. */}}
{{- define "authmesh.restartChecksum" -}}
{{- $values := omit (deepCopy .Values) "routes" "services" -}}
{{- $_ := set $values.config "server" (omit (default dict $values.config.server) "clients" "followers" "followers_may_sign_out") -}}
{{- /* Only a restart makes an issuer start or stop accepting any audience. */ -}}
{{- range $values.issuers -}}{{- $_ := set . "audience" (empty .audience) -}}{{- end -}}
{{- include "authmesh.config" (dict "Values" $values "Release" .Release "Chart" .Chart) | sha256sum -}}
{{- end -}}

{{- define "authmesh.sections" -}}
{{- range $path, $table := . }}
{{- include "authmesh.toml.section" (dict "path" $path "table" $table) }}
{{- end }}
{{- end -}}

{{/* The settings that follow from other values, as JSON. */}}
{{- define "authmesh.ownSettings" -}}
{{- $bind := .Values.bindAddress -}}
{{- $secrets := "/run/secrets/authmesh" -}}
{{- $own := dict "cluster" (dict "name" (include "authmesh.clusterName" .) "key_ring_file" (printf "%s/key-ring" $secrets)) -}}
{{- $_ := set $own "server" (dict "listen" (printf "%s:8400" $bind)) -}}
{{- if .Values.services -}}
{{- $_ := merge $own.server (include "authmesh.followerSettings" . | fromJson) -}}
{{- end -}}
{{- $_ := set $own "admin" (dict "listen" "") -}}
{{- if .Values.admin.enabled -}}
{{- $address := ternary $bind "127.0.0.1" .Values.admin.expose -}}
{{- $_ := set $own "admin" (dict "listen" (printf "%s:%d" $address (int64 .Values.admin.port)) "token_file" (printf "%s/admin-token" $secrets)) -}}
{{- end -}}
{{- if .Values.logout.enabled -}}
{{- $_ := set $own "logout" (dict "listen" (printf "%s:%d" $bind (int64 .Values.logout.port))) -}}
{{- end -}}
{{- if .Values.cacheApi.enabled -}}
{{- $_ := set $own "cache_api" (dict "listen" (printf "%s:%d" $bind (int64 .Values.cacheApi.port)) "token_file" (printf "%s/cache-token" $secrets)) -}}
{{- end -}}
{{- if include "authmesh.hasRedis" . -}}
{{- $redis := dict "url" (include "authmesh.redisUrls" . | fromJsonArray) -}}
{{- if .Values.valkey.enabled -}}
{{- $redis = mergeOverwrite $redis (dict "username" "authmesh" "password_file" (printf "%s/redis-password" $secrets)) -}}
{{- $redis = mergeOverwrite $redis (dict "ca_file" (printf "%s/redis-ca.crt" $secrets) "client_cert_file" (printf "%s/redis-client.crt" $secrets) "client_key_file" (printf "%s/redis-client.key" $secrets)) -}}
{{- else -}}
{{- with .Values.redis.username -}}{{- $_ := set $redis "username" . -}}{{- end -}}
{{- if .Values.redis.existingSecret -}}{{- $_ := set $redis "password_file" (printf "%s/redis-password" $secrets) -}}{{- end -}}
{{- with .Values.redis.sentinel -}}
{{- with .primary -}}{{- $_ := set $redis "sentinel_primary" . -}}{{- end -}}
{{- with .username -}}{{- $_ := set $redis "sentinel_username" . -}}{{- end -}}
{{- if .existingSecret -}}{{- $_ := set $redis "sentinel_password_file" (printf "%s/sentinel-password" $secrets) -}}{{- end -}}
{{- end -}}
{{- if .Values.redis.tls.caSecret -}}{{- $_ := set $redis "ca_file" (printf "%s/redis-ca.crt" $secrets) -}}{{- end -}}
{{- if include "authmesh.redisClientSecret" . -}}
{{- $redis = mergeOverwrite $redis (dict "client_cert_file" (printf "%s/redis-client.crt" $secrets) "client_key_file" (printf "%s/redis-client.key" $secrets)) -}}
{{- end -}}
{{- end -}}
{{- $_ := set $own "redis" $redis -}}
{{- end -}}
{{- if .Values.gossip.enabled -}}
{{- $seeds := prepend .Values.gossip.extraSeeds (printf "%s.%s.svc:%d" (include "authmesh.headless" .) .Release.Namespace (int64 .Values.gossip.port)) | uniq -}}
{{- $gossip := dict "bind" (printf "%s:%d" $bind (int64 .Values.gossip.port)) "seeds" $seeds -}}
{{- if not (include "authmesh.hasRedis" .) -}}
{{- $first := ternary .Values.autoscaling.minReplicas .Values.workload.replicas .Values.autoscaling.enabled -}}
{{- $_ := set $gossip "expect" (default $first .Values.gossip.expect) -}}
{{- end -}}
{{- $_ := set $own "gossip" $gossip -}}
{{- end -}}
{{- if .Values.snapshot.enabled -}}
{{- $_ := set $own "revocations" (dict "snapshot" "/var/lib/authmesh/marks") -}}
{{- end -}}
{{- toJson $own -}}
{{- end -}}

{{/* The port of the API for token records, where other pods reach it. */}}
{{- define "authmesh.tokensPort" -}}
{{- $listen := dig "tokens" "listen" "" .Values.config | default "" -}}
{{- if not (regexMatch "^(127\\.|\\[::1\\]|(?i:localhost):|off$)" $listen) -}}{{- regexFind "[0-9]+$" $listen -}}{{- end -}}
{{- end -}}

{{/* "true" for the issuer of this cluster's service accounts. Its keys need a token, which no other issuer may see. */}}
{{- define "authmesh.isOwnCluster" -}}
{{- if and .preset (eq (default "" .preset.name) "kubernetes") (regexMatch "^https://kubernetes\\.default(\\.svc(\\.[a-z0-9.-]+)?)?/?$" (default "" .preset.issuer)) -}}true{{- end -}}
{{- end -}}

{{/* "true" if the nodes need a token for that. Takes the values. */}}
{{- define "authmesh.asksOwnCluster" -}}
{{- $asks := "" -}}
{{- range .issuers -}}{{- if include "authmesh.isOwnCluster" . -}}{{- $asks = "true" -}}{{- end -}}{{- end -}}
{{- $asks -}}
{{- end -}}
