{{/* The services that use a package. */}}

{{/* The entries of `services` that are no members, with their defaults and the name of their Secret, as a JSON list. */}}
{{- define "authmesh.services" -}}
{{- $services := list -}}
{{- range $index, $entry := .Values.services -}}
{{- $service := dict "at" (printf "services[%d]" $index) "name" .name "maySignOut" .maySignOut "namespace" (default $.Release.Namespace .namespace) -}}
{{- $_ := set $service "audiences" (include "authmesh.words" (default .name .audience) | fromJsonArray) -}}
{{- $_ := set $service "podLabels" (default (dict "app.kubernetes.io/name" .name) .podLabels) -}}
{{- $_ := set $service "secret" (printf "%s-service-%s" (include "authmesh.fullname" $) .name) -}}
{{- if not .member -}}{{- $services = append $services $service -}}{{- end -}}
{{- end -}}
{{- toJson $services -}}
{{- end -}}

{{/* The settings of [server] that list followers, from `config.server` and `services`, as JSON. */}}
{{- define "authmesh.followerSettings" -}}
{{- $followers := include "authmesh.words" .Values.config.server.followers | fromJsonArray -}}
{{- $maySignOut := include "authmesh.words" .Values.config.server.followers_may_sign_out | fromJsonArray -}}
{{- range $service := include "authmesh.services" . | fromJsonArray -}}
{{- range .audiences -}}{{- $followers = append $followers (printf "%s=%s" $service.name .) -}}{{- end -}}
{{- if .maySignOut -}}{{- $maySignOut = append $maySignOut .name -}}{{- end -}}
{{- end -}}
{{- dict "followers" $followers "followers_may_sign_out" $maySignOut | toJson -}}
{{- end -}}

{{/* The value of AUTHMESH_URL. The packages verify a certificate for the host in the URL. */}}
{{- define "authmesh.serviceUrl" -}}
{{- $isSidecar := eq .Values.workload.kind "Sidecar" -}}
{{- $host := ternary "127.0.0.1" (printf "%s.%s.svc" (include "authmesh.fullname" .) .Release.Namespace) $isSidecar -}}
{{- if include "authmesh.serverUsesTls" . -}}{{- $host = include "authmesh.tlsServerName" . -}}{{- end -}}
{{- printf "%s://%s:%d" (include "authmesh.scheme" .) $host (ternary 8400 .Values.service.port $isSidecar | int) -}}
{{- end -}}

{{/* No rollout would reveal these mistakes, because a running node ignores an invalid file. Takes (dict "root" $ "rules" RULES). */}}
{{- define "authmesh.checkServices" -}}
{{- $root := .root -}}
{{- $server := $root.Values.config.server -}}
{{- $rule := get .rules "server.followers" -}}
{{- $variables := list -}}
{{- range $root.Values.workload.extraEnv -}}{{- $variables = append $variables .name -}}{{- end -}}
{{- /* The audiences that an issuer must accept, by the value that names them. */ -}}
{{- $needed := dict -}}
{{- range $index, $entry := include "authmesh.words" $server.clients | fromJsonArray -}}
{{- $_ := set $needed (printf "config.server.clients[%d]" $index) (list (regexSplit "=" $entry 2 | last)) -}}
{{- end -}}
{{- $maySignOut := include "authmesh.words" $server.followers_may_sign_out | fromJsonArray -}}
{{- $names := list -}}
{{- range $index, $entry := include "authmesh.words" $server.followers | fromJsonArray -}}
{{- $parts := regexSplit "=" $entry 2 -}}
{{- $names = append $names (first $parts) -}}
{{- if or (rest $parts) (has $entry $maySignOut) -}}
{{- $_ := set $needed (printf "config.server.followers[%d]" $index) (list (last $parts)) -}}
{{- end -}}
{{- end -}}
{{- range $index, $name := $maySignOut -}}
{{- if not (or (has $name $names) (has "AUTHMESH_SERVER_FOLLOWERS" $variables)) -}}
{{- fail (printf "config.server.followers_may_sign_out[%d] is not a name in config.server.followers: add it there, or set maySignOut in its entry of services instead" $index) -}}
{{- end -}}
{{- end -}}
{{- range $index, $service := $root.Values.services -}}
{{- if has .name $names -}}
{{- fail (printf "services[%d].name is already in services or in config.server.followers: list each service once" $index) -}}
{{- end -}}
{{- $names = append $names .name -}}
{{- end -}}
{{- range include "authmesh.services" $root | fromJsonArray -}}
{{- $at := .at -}}
{{- if and (eq $root.Values.workload.kind "Sidecar") (ne .namespace $root.Release.Namespace) -}}
{{- fail (printf "%s.namespace must be the release's namespace, because a sidecar mounts the release's ConfigMap and Secrets" $at) -}}
{{- end -}}
{{- range .audiences -}}
{{- include "authmesh.checkValue" (dict "at" (printf "%s.audience" $at) "rule" (get $.rules "issuers[].audience") "value" .) -}}
{{- end -}}
{{- $_ := set $needed $at .audiences -}}
{{- end -}}
{{- $accepted := include "authmesh.acceptedAudiences" $root.Values | fromJsonArray -}}
{{- range $at, $audiences := $needed -}}
{{- range $audiences -}}
{{- if and $accepted (not (has . $accepted)) -}}
{{- fail (printf "%s has an audience that no issuer accepts, so it would reject every token: add the audience to issuers[].audience too. The audience defaults to the name" $at) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if gt (len (include "authmesh.followerSettings" $root | fromJson).followers) (int $rule.max) -}}
{{- fail (printf "services and config.server.followers have more than %d entries together, counting one for each audience" (int $rule.max)) -}}
{{- end -}}
{{- range $name, $value := dict "AUTHMESH_SERVER_FOLLOWERS" "config.server.followers" "AUTHMESH_SERVER_FOLLOWERS_MAY_SIGN_OUT" "services[].maySignOut" "AUTHMESH_CLUSTER_NAME" "cluster.name" "AUTHMESH_CLUSTER_KEY_RING_FILE" "keyRing.existingSecret" -}}
{{- if and $root.Values.services (has $name $variables) -}}
{{- fail (printf "workload.extraEnv sets %s, so the nodes would not match services and their Secrets: set %s instead" $name $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
