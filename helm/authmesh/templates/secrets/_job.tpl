{{/* What the Jobs that write secrets have in common. */}}

{{/* A ConfigMap with a script from files/, and a ServiceAccount. Takes (dict "root" $ "name" NAME "script" FILE). */}}
{{- define "authmesh.job.scriptAndAccount" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "authmesh.labels" .root | nindent 4 }}
data:
  {{ .script }}: |
    {{- .root.Files.Get (print "files/" .script) | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  labels:
    {{- include "authmesh.labels" .root | nindent 4 }}
automountServiceAccountToken: false
{{- end -}}

{{- define "authmesh.job.selector" -}}
app.kubernetes.io/name: {{ include "authmesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: secrets
{{- end -}}

{{/* A pod's metadata, and its spec without containers and volumes. Takes (dict "root" $ "name" NAME). */}}
{{- define "authmesh.job.pod" -}}
{{- $root := .root -}}
metadata:
  labels:
    {{- include "authmesh.podLabels" (dict "root" $root "selector" (include "authmesh.job.selector" $root)) | nindent 4 }}
  {{- with $root.Values.secretJobs.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: OnFailure
  serviceAccountName: {{ .name }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "authmesh.imagePullSecrets" $root }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with $root.Values.workload.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with $root.Values.workload.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "authmesh.podSecurity" $root | nindent 4 }}
{{- end -}}

{{- define "authmesh.job.limits" -}}
resources:
  requests:
    cpu: 10m
    memory: 16Mi
  limits:
    memory: 64Mi
securityContext:
  {{- include "authmesh.containerSecurity" . | nindent 2 }}
{{- end -}}

{{/* The container that runs the script. It ends with its mounts, so that the caller can add more. */}}
{{- define "authmesh.job.container" -}}
image: {{ include "authmesh.image" (dict "root" . "image" .Values.test.image "default" "latest") | quote }}
imagePullPolicy: {{ .Values.test.image.pullPolicy }}
{{ include "authmesh.job.limits" . }}
volumeMounts:
  - name: scripts
    mountPath: /scripts
    readOnly: true
  - name: account
    mountPath: /run/secrets/account
    readOnly: true
  - name: tmp
    mountPath: /tmp
{{- end -}}

{{/* Takes (dict "name" NAME). */}}
{{- define "authmesh.job.volumes" -}}
- name: scripts
  configMap:
    name: {{ .name }}
- name: account
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken:
          path: token
          expirationSeconds: 600
      - configMap:
          name: kube-root-ca.crt
- name: tmp
  emptyDir:
    medium: Memory
    sizeLimit: 1Mi
{{- end -}}

{{/* The labels of the secrets, as JSON. Argo CD may prune an object that has the label `instance`. */}}
{{- define "authmesh.job.secretLabels" -}}
{{- $maps := list (dict "app.kubernetes.io/part-of" "authmesh") .Values.commonLabels (dict "app.kubernetes.io/name" (include "authmesh.name" .)) -}}
{{- omit (include "authmesh.mergeMaps" $maps | fromYaml) "app.kubernetes.io/instance" | toJson -}}
{{- end -}}
