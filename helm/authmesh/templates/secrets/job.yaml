{{- $secrets := include "authmesh.randomSecrets" . | fromJson }}
{{- if and $secrets (not (include "authmesh.hasClusterAccess" .)) }}
{{- /*
Without access to Kubernetes, the chart cannot see which secrets exist, so this Job creates the missing ones. It may neither read
nor change a secret. It is not a Helm hook, because `helm template --no-hooks` would omit it.
*/}}
{{- $name := printf "%s-secrets" (include "authmesh.fullname" .) }}
{{- /* The Job's image cannot generate certificates. The chart proposes some in a temporary secret, which the Job deletes. */}}
{{- $certificates := dict }}
{{- $proposal := "" }}
{{- if include "authmesh.valkey.generatesCertificates" . }}
{{- $certificates = (include "authmesh.valkey.certificates" . | fromJson).servers }}
{{- $proposal = printf "%s-%s" $name (toJson $certificates | sha256sum | trunc 8) }}
{{- end }}
{{- $pod := include "authmesh.secretsJobPod" (dict "root" . "name" $name "secrets" $secrets "proposal" $proposal) }}
{{- include "authmesh.job.scriptAndAccount" (dict "root" . "name" $name "script" "create-secrets.sh") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  {{- with $proposal }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ . }}]
    verbs: [delete]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
{{- if $proposal }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $proposal }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  annotations:
    argocd.argoproj.io/hook: PreSync
type: kubernetes.io/tls
data:
  {{- toYaml $certificates | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # The pod of a Job cannot be changed, so each version of the pod gets its own Job.
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  annotations:
    # Otherwise, Argo CD would report the Job as missing after it has expired.
    argocd.argoproj.io/hook: Sync
spec:
  ttlSecondsAfterFinished: 600
  template:
    {{- $pod | nindent 4 }}
{{- end }}

{{- define "authmesh.secretsJobPod" -}}
{{- $root := .root -}}
{{ include "authmesh.job.pod" . }}
  containers:
    - name: create
      command: [sh, /scripts/create-secrets.sh]
      env:
        - name: NAMESPACE
          value: {{ $root.Release.Namespace | quote }}
        - name: LABELS
          value: {{ include "authmesh.job.secretLabels" $root | quote }}
        - name: SECRETS
          value: |
            {{- range $secret, $keys := .secrets }}
            {{ $secret }} {{ join " " $keys }}
            {{- end }}
        {{- if .proposal }}
        - name: TLS_SECRET
          value: {{ include "authmesh.valkeyTlsSecret" $root }}
        - name: PROPOSAL_SECRET
          value: {{ .proposal }}
        {{- end }}
      {{- include "authmesh.job.container" $root | nindent 6 }}
        {{- if .proposal }}
        - name: proposal
          mountPath: /run/secrets/proposal
          readOnly: true
        {{- end }}
  volumes:
    {{- include "authmesh.job.volumes" . | nindent 4 }}
    {{- with .proposal }}
    - name: proposal
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
{{- end -}}
