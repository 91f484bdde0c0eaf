{{/* What depends on the workload that is running, where the cluster can be asked. */}}

{{- define "authmesh.live" -}}
{{- lookup "apps/v1" .Values.workload.kind .Release.Namespace (include "authmesh.fullname" .) | default dict | toJson -}}
{{- end -}}

{{/* Fails if the release runs a workload of another kind. Helm would delete all its pods before the new ones are ready. */}}
{{- define "authmesh.checkKind" -}}
{{- $name := include "authmesh.fullname" . -}}
{{- $objects := dict "StatefulSet" (list "apps/v1" "StatefulSet" $name) "Deployment" (list "apps/v1" "Deployment" $name) "Sidecar" (list "v1" "ConfigMap" (printf "%s-sidecar" $name)) -}}
{{- range $kind, $object := omit $objects .Values.workload.kind -}}
{{- $live := lookup (index $object 0) (index $object 1) $.Release.Namespace (index $object 2) | default dict -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live) $.Release.Name -}}
{{- fail (printf "workload.kind is %s, but this release runs as a %s, and the change would stop all its nodes at once: install a second release with the same cluster.name, key ring and Redis, point the proxies at it, and then uninstall this one" $.Values.workload.kind $kind) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* "true" if the running nodes have a variable twice. They keep both, because a merge patch that removes one also removes the other. */}}
{{- define "authmesh.runsWithRepeatedVariables" -}}
{{- if and .Values.workload.extraEnv (ne .Values.workload.kind "Sidecar") -}}
{{- range dig "spec" "template" "spec" "containers" list (include "authmesh.live" . | fromJson) -}}
{{- $names := list -}}
{{- range .env -}}{{- $names = append $names .name -}}{{- end -}}
{{- if and (eq .name "authmesh") (ne (len $names) (len (uniq $names))) -}}true{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The value of spec.replicas, or nothing if only the autoscaler sets it. A count in the manifest would make a rollback undo the
autoscaler's work, or fail with a conflict in Helm 4. However, removing a count resets the workload to one pod. The manifest therefore
repeats the running count until it can be removed safely.
*/}}
{{- define "authmesh.replicas" -}}
{{- if not .Values.autoscaling.enabled -}}
{{- .Values.workload.replicas -}}
{{- else if and .Values.autoscaling.setReplicas (not (include "authmesh.canOmitReplicas" .)) -}}
{{- $least := int .Values.autoscaling.minReplicas -}}
{{- $count := dig "spec" "replicas" $least (include "authmesh.live" . | fromJson) | int -}}
{{- /* 0 is a decision of the user, and pauses the autoscaler. */ -}}
{{- ternary 0 (max $least $count) (eq $count 0) -}}
{{- end -}}
{{- end -}}

{{/*
"true" if a manifest without spec.replicas removes no pods. That holds for a new release, and if the previous manifest had no count
either. With server-side apply, it also holds once another field manager owns the count.
*/}}
{{- define "authmesh.canOmitReplicas" -}}
{{- $live := include "authmesh.live" . | fromJson -}}
{{- $serverSide := false -}}
{{- $hasOtherOwner := false -}}
{{- range dig "metadata" "managedFields" list $live -}}
{{- if eq .manager "helm" -}}
{{- $serverSide = or $serverSide (eq .operation "Apply") -}}
{{- else if hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas" -}}
{{- $hasOtherOwner = true -}}
{{- end -}}
{{- end -}}
{{- $isNew := and .Release.IsInstall (not $live) (include "authmesh.hasClusterAccess" .) -}}
{{- if or $isNew (dig "metadata" "annotations" "authmesh-replicas" "" $live) (and $serverSide $hasOtherOwner) -}}true{{- end -}}
{{- end -}}

{{/* The annotations of the workload. `authmesh-replicas` tells the next upgrade that this manifest has no count. */}}
{{- define "authmesh.workloadAnnotations" -}}
{{- $own := ternary dict (dict "authmesh-replicas" "autoscaler") (ne (include "authmesh.replicas" .) "") -}}
{{- with merge $own (default dict .Values.workload.annotations) -}}
{{- toYaml . -}}
{{- end -}}
{{- end -}}

{{/*
Where revocations are kept: "persistentVolumeClaim" or "emptyDir". The claims of a StatefulSet can never change, so one that is running keeps
what it has.
*/}}
{{- define "authmesh.snapshotVolume" -}}
{{- $wanted := .Values.snapshot.volume -}}
{{- if ne .Values.workload.kind "StatefulSet" -}}
{{- ternary "emptyDir" $wanted (eq $wanted "auto") -}}
{{- else -}}
{{- $live := include "authmesh.live" . | fromJson -}}
{{- $claims := false -}}
{{- range dig "spec" "volumeClaimTemplates" list $live -}}
{{- if eq .metadata.name "authmesh-marks" -}}{{- $claims = true -}}{{- end -}}
{{- end -}}
{{- $there := ternary "persistentVolumeClaim" "emptyDir" $claims -}}
{{- if not $live -}}
{{- ternary "persistentVolumeClaim" $wanted (eq $wanted "auto") -}}
{{- else if and .Values.snapshot.enabled (not (has $wanted (list "auto" $there))) -}}
{{- fail (printf "snapshot.volume is %s, but the running StatefulSet %s uses %s, and Kubernetes does not allow changing its volume claims: follow \"Upgrading\" in the chart's README, or set snapshot.volume=auto" $wanted (include "authmesh.fullname" .) $there) -}}
{{- else -}}
{{- $there -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* "true" where the StatefulSet has claims. Those of a running one stay, though nothing is kept there any more. */}}
{{- define "authmesh.hasClaims" -}}
{{- if eq (include "authmesh.snapshotVolume" .) "persistentVolumeClaim" -}}
{{- if or .Values.snapshot.enabled (ne (include "authmesh.live" .) "{}") -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/* Where a configuration has its cluster: the settings that lead to the revocations in Redis, as their lines. Nothing without Redis. */}}
{{- define "authmesh.place" -}}
{{- $redis := regexFind "(?m)^\\[redis\\]\n([a-z_]+ = .*\n?)*" . -}}
{{- $cluster := regexFind "(?m)^\\[cluster\\]\n([a-z_]+ = .*\n?)*" . -}}
{{- with regexFind "(?m)^url = .*$" $redis -}}
{{- list . (regexFind "(?m)^sentinel_primary = .*$" $redis) (regexFind "(?m)^prefix = .*$" $redis) (regexFind "(?m)^name = .*$" $cluster) | join "\n" -}}
{{- end -}}
{{- end -}}

{{/*
"true" if this upgrade leads running nodes to another place in Redis, or an earlier upgrade did so and has not replaced all nodes. New nodes must
not begin a cluster without revocations there. Takes (dict "root" $ "config" TEXT), the text without this setting.
*/}}
{{- define "authmesh.moves" -}}
{{- $root := .root -}}
{{- $there := lookup "v1" "ConfigMap" $root.Release.Namespace (include "authmesh.fullname" $root) | default dict -}}
{{- $former := dig "data" "authmesh.toml" "" $there -}}
{{- $from := include "authmesh.place" $former -}}
{{- $to := include "authmesh.place" .config -}}
{{- if and $from $to -}}
{{- if ne $from $to -}}
true
{{- else if regexMatch "(?m)^existing = true$" $former -}}
{{- $live := dict -}}
{{- if ne $root.Values.workload.kind "Sidecar" -}}{{- $live = include "authmesh.live" $root | fromJson -}}{{- end -}}
{{- $wanted := dig "spec" "replicas" 1 $live | int -}}
{{- $new := dig "status" "updatedReplicas" 0 $live | int -}}
{{- $ready := dig "status" "readyReplicas" 0 $live | int -}}
{{- if lt (min $new $ready) $wanted -}}true{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
