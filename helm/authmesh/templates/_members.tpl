{{/* Embedded members: the services that run a node in their own process, with the Rust SDK. */}}

{{/* The entries of `services` that are members, with their container and the name of their patch, as a JSON list. */}}
{{- define "authmesh.embeddedMembers" -}}
{{- $members := list -}}
{{- range .Values.services -}}
{{- if .member -}}
{{- $patch := printf "%s-member-%s" (include "authmesh.fullname" $) .name -}}
{{- $members = append $members (dict "name" .name "container" (default .name .container) "patch" $patch) -}}
{{- end -}}
{{- end -}}
{{- toJson $members -}}
{{- end -}}

{{/* The nodes' own settings for joining the cluster, as a JSON object of variables. */}}
{{- define "authmesh.memberVariables" -}}
{{- $settings := include "authmesh.settings" . | fromJson -}}
{{- $sections := pick $settings "cluster" "redis" "gossip" -}}
{{- $_ := set $sections "revocations" $settings.marks -}}
{{- $_ := set $sections "danger" (pick (default dict $settings.danger) "any_eviction_policy") -}}
{{- if include "authmesh.hasUniqueNames" . -}}{{- $_ := set $sections.cluster "unique_names" true -}}{{- end -}}
{{- range .Values.workload.extraEnv -}}
{{- if eq .name "AUTHMESH_CLUSTER_UNIQUE_NAMES" -}}{{- $_ := set $sections.cluster "unique_names" .value -}}{{- end -}}
{{- end -}}
{{- $variables := dict -}}
{{- range $section, $table := $sections -}}
{{- range $key, $value := $table -}}
{{- if not (kindIs "invalid" $value) -}}
{{- if kindIs "slice" $value -}}{{- $value = join "," $value -}}{{- end -}}
{{- if not (kindIs "string" $value) -}}{{- $value = include "authmesh.toml.value" $value -}}{{- end -}}
{{- $_ := set $variables (printf "AUTHMESH_%s_%s" $section $key | upper) $value -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $variables -}}
{{- end -}}

{{/* The sources of the nodes' secret files that a member's variables name. A member gets no other, such as the admin credential. */}}
{{- define "authmesh.memberSecrets" -}}
{{- $paths := include "authmesh.memberVariables" . | fromJson | values -}}
{{- $sources := list -}}
{{- range include "authmesh.volumes" . | fromYamlArray -}}
{{- if eq .name "authmesh-secrets" -}}
{{- range .projected.sources -}}
{{- if has (printf "/run/secrets/authmesh/%s" (first .secret.items).path) $paths -}}{{- $sources = append $sources . -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $sources -}}
{{- end -}}

{{- define "authmesh.checkMembers" -}}
{{- range $index, $service := .Values.services -}}
{{- $at := printf "services[%d]" $index -}}
{{- if .member -}}
{{- if ne (default $.Release.Namespace .namespace) $.Release.Namespace -}}
{{- fail (printf "%s.namespace must be the release's namespace, because a member mounts the release's key ring, and a copy would miss a rotation" $at) -}}
{{- end -}}
{{- range pick . "audience" "maySignOut" "podLabels" | keys | sortAlpha -}}
{{- fail (printf "%s.%s has no effect on a member, which verifies tokens itself, can revoke any token, and gets its label from its patch: remove it" $at .) -}}
{{- end -}}
{{- if not (or (include "authmesh.hasRedis" $) $.Values.gossip.enabled) -}}
{{- fail (printf "%s is a member, but the release has neither Redis nor gossip, so no revocation would reach it: set redis.url or gossip.enabled=true, or remove the entry" $at) -}}
{{- end -}}
{{- if not (or (include "authmesh.hasRedis" $) $.Values.gossip.expect) -}}
{{- fail (printf "gossip.expect is missing: %s is a member, and without Redis its pods could form a second cluster. Set gossip.expect to more than half of the largest number of nodes, including the members' pods, or set redis.url" $at) -}}
{{- end -}}
{{- range $.Values.workload.extraEnv -}}
{{- if eq .name "AUTHMESH_CLUSTER_UNIQUE_NAMES" -}}
{{- if .valueFrom -}}
{{- fail (printf "workload.extraEnv sets %s with valueFrom, which the member %s would not get: use value instead" .name $at) -}}
{{- end -}}
{{- else if regexMatch "^AUTHMESH_(CLUSTER|REDIS|GOSSIP)_" .name -}}
{{- fail (printf "workload.extraEnv sets %s, which the member %s would not get: use the chart's value for that setting instead" .name $at) -}}
{{- end -}}
{{- end -}}
{{- else if .container -}}
{{- fail (printf "%s.container applies only to a member: set %s.member=true, or remove it" $at $at) -}}
{{- end -}}
{{- end -}}
{{- end -}}
