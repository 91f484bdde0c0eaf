{{- $services := include "authmesh.services" . | fromJsonArray }}
{{- if $services }}
{{- /* A service's secret is derived from the key ring, which a GitOps tool cannot read. So a Job writes the Secrets.
A template would also need its own HKDF, and random secrets would be a second kind of credential for the nodes. A
service's audience is not added to the issuers, or forward auth would accept more tokens than the operator has listed.
*/}}
{{- $name := printf "%s-services" (include "authmesh.fullname" .) }}
{{- $pod := include "authmesh.servicesJobPod" (dict "root" . "name" $name "services" $services) }}
{{- include "authmesh.job.scriptAndAccount" (dict "root" . "name" $name "script" "write-service-secrets.sh") }}
{{- range $services }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .secret }}
  namespace: {{ .namespace | quote }}
  labels:
    {{- include "authmesh.labels" $ | nindent 4 }}
rules:
  # With server-side apply, the name also limits `create`. OpenShift requires `delete` to change an object's owner.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ .secret }}]
    verbs: [create, patch, delete]
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles]
    resourceNames: [{{ .secret }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .secret }}
  namespace: {{ .namespace | quote }}
  labels:
    {{- include "authmesh.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ .secret }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  {{- /* Helm reports a hook that fails. However, --wait runs it only after a parent chart's pods are ready, and they may need the Secrets. */}}
  {{- if and .Chart.IsRoot (include "authmesh.hasClusterAccess" .) }}
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- else }}
  name: {{ $name }}-{{ print $pod .Release.Revision | sha256sum | trunc 8 }}
  annotations:
    argocd.argoproj.io/hook: Sync
  {{- end }}
spec:
  ttlSecondsAfterFinished: 600
  template:
    {{- $pod | nindent 4 }}
{{- end }}

{{- define "authmesh.servicesJobPod" -}}
{{- $root := .root -}}
{{ include "authmesh.job.pod" . }}
  initContainers:
    # Only this container mounts the key ring.
    - name: derive
      image: {{ include "authmesh.image" (dict "root" $root "image" $root.Values.image "default" $root.Chart.AppVersion) | quote }}
      imagePullPolicy: {{ $root.Values.image.pullPolicy }}
      args:
        - client-secret
        - --follower
        - --key-ring=/run/secrets/authmesh/key-ring
        - --cluster={{ include "authmesh.clusterName" $root }}
        - --output-dir=/tmp
        {{- range .services }}
        - {{ .name | quote }}
        {{- end }}
      {{- include "authmesh.job.limits" $root | nindent 6 }}
      volumeMounts:
        - name: key-ring
          mountPath: /run/secrets/authmesh
          readOnly: true
        - name: tmp
          mountPath: /tmp
  containers:
    - name: write
      command: [sh, /scripts/write-service-secrets.sh]
      env:
        - name: URL
          value: {{ include "authmesh.serviceUrl" $root | quote }}
        - name: LABELS
          value: {{ include "authmesh.job.secretLabels" $root | quote }}
        - name: SERVICES
          value: |
            {{- range .services }}
            {{ .name }} {{ .namespace }} {{ .secret }}
            {{- end }}
      {{- include "authmesh.job.container" $root | nindent 6 }}
  volumes:
    {{- include "authmesh.job.volumes" . | nindent 4 }}
    - name: key-ring
      secret:
        secretName: {{ include "authmesh.keyRingSecret" $root }}
        defaultMode: 0440
        items:
          - key: {{ include "authmesh.keyRingKey" $root }}
            path: key-ring
{{- end -}}
