{{/*
The secrets that the chart generates. They are never part of the release's manifest, because a rollback would restore their
earlier content and a GitOps sync would replace it. hooks.yaml creates them if Helm can reach Kubernetes, and job.yaml otherwise.
*/}}

{{/* "true" unless the chart is rendered without access to Kubernetes. With access, even an empty list is an object. */}}
{{- define "authmesh.hasClusterAccess" -}}
{{- if lookup "v1" "Secret" .Release.Namespace "" -}}true{{- end -}}
{{- end -}}

{{/* The secrets with random values, as a JSON object that maps the name of each secret to its keys. */}}
{{- define "authmesh.randomSecrets" -}}
{{- $secrets := dict -}}
{{- if not .Values.keyRing.existingSecret -}}
{{- $_ := set $secrets (include "authmesh.keyRingSecret" .) (list "key-ring") -}}
{{- end -}}
{{- if and .Values.admin.enabled (not .Values.admin.existingSecret) -}}
{{- $_ := set $secrets (include "authmesh.adminSecret" .) (list "token") -}}
{{- end -}}
{{- if and .Values.cacheApi.enabled (not .Values.cacheApi.existingSecret) -}}
{{- $_ := set $secrets (include "authmesh.cacheSecret" .) (list "token") -}}
{{- end -}}
{{- if .Values.valkey.enabled -}}
{{- $_ := set $secrets (printf "%s-auth" (include "authmesh.valkey" .)) (list "operator-password" "password") -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{/* A new value for the given key of a secret. files/create-secrets.sh generates the same formats. */}}
{{- define "authmesh.randomValue" -}}
{{- if eq . "key-ring" -}}
{{- printf "naming = %q\nsealing = [%q]\n" (randBytes 32) (randBytes 32) -}}
{{- else -}}
{{- randAlphaNum 43 -}}
{{- end -}}
{{- end -}}

{{/*
A hook that writes a secret, or nothing if the secret already has this data. Takes (dict "root" $ "name" NAME "type" TYPE
"data" DATA), and optionally "annotations".

A secret that lacks the policy `keep` is written again with the same data. It may be in the manifest of the previous revision,
and Helm would then delete it.
*/}}
{{- define "authmesh.secretHook" -}}
{{- $release := .root.Release -}}
{{- $live := lookup "v1" "Secret" $release.Namespace .name | default dict -}}
{{- $liveData := dig "data" dict $live -}}
{{- $liveAnnotations := dig "metadata" "annotations" dict $live -}}
{{- $data := merge dict .data $liveData -}}
{{- if or (not (deepEqual $data $liveData)) (ne (get $liveAnnotations "helm.sh/resource-policy") "keep") }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/resource-policy" "keep" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ $release.Namespace }}
  labels:
    {{- merge (include "authmesh.labels" .root | fromYaml) (dig "metadata" "labels" dict $live) | toYaml | nindent 4 }}
  annotations:
    {{- merge $hook (default dict .annotations) $liveAnnotations | toYaml | nindent 4 }}
type: {{ .type }}
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end -}}
