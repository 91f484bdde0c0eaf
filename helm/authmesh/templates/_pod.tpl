{{/* The container of a node, as it stands in pods of the chart's own and in the sidecar's patch. */}}

{{- define "authmesh.container" -}}
{{- $tls := include "authmesh.serverUsesTls" . -}}
name: authmesh
image: {{ include "authmesh.image" (dict "root" . "image" .Values.image "default" .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
args: [serve]
env:
  {{- include "authmesh.variables" . | nindent 2 }}
ports:
  - name: {{ if eq .Values.workload.kind "Sidecar" }}authmesh{{ else }}{{ include "authmesh.scheme" . }}{{ end }}
    containerPort: 8400
  {{- if and .Values.admin.enabled .Values.admin.expose }}
  - name: admin
    containerPort: {{ .Values.admin.port }}
  {{- end }}
  {{- if .Values.logout.enabled }}
  - name: logout
    containerPort: {{ .Values.logout.port }}
  {{- end }}
  {{- if .Values.cacheApi.enabled }}
  - name: cache
    containerPort: {{ .Values.cacheApi.port }}
  {{- end }}
  {{- with include "authmesh.tokensPort" . }}
  - name: tokens
    containerPort: {{ . }}
  {{- end }}
  {{- if .Values.gossip.enabled }}
  - name: gossip-udp
    containerPort: {{ .Values.gossip.port }}
    protocol: UDP
  - name: gossip-tcp
    containerPort: {{ .Values.gossip.port }}
  {{- end }}
# /livez checks only the process. A Redis or provider outage must not restart nodes, because they serve from L1 during it.
# /readyz succeeds as soon as the node can take traffic, and keeps succeeding during an outage.
startupProbe:
  httpGet:
    path: /livez
    port: 8400
    {{- if $tls }}
    scheme: HTTPS
    {{- end }}
  periodSeconds: 1
  failureThreshold: 60
livenessProbe:
  httpGet:
    path: /livez
    port: 8400
    {{- if $tls }}
    scheme: HTTPS
    {{- end }}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet:
    path: /readyz
    port: 8400
    {{- if $tls }}
    scheme: HTTPS
    {{- end }}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 2
{{- if gt (int .Values.workload.preStopSeconds) 0 }}
# Keep serving until proxies stop routing to this pod. On SIGTERM, the node then drains requests and leaves the cluster.
lifecycle:
  preStop:
    sleep:
      seconds: {{ .Values.workload.preStopSeconds }}
{{- end }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  {{- include "authmesh.containerSecurity" . | nindent 2 }}
  {{- if not (include "authmesh.openshift" .) }}
  runAsUser: 65532
  runAsGroup: 65532
  {{- end }}
volumeMounts:
  - name: authmesh-config
    mountPath: /etc/authmesh
    readOnly: true
  - name: authmesh-secrets
    mountPath: /run/secrets/authmesh
    readOnly: true
  {{- range .Values.secretFiles }}
  - name: authmesh-file-{{ .name }}
    mountPath: /run/secrets/{{ .name }}
    readOnly: true
  {{- end }}
  {{- if include "authmesh.asksOwnCluster" .Values }}
  - name: authmesh-service-account
    mountPath: /run/secrets/authmesh-service-account
    readOnly: true
  {{- end }}
  {{- if .Values.snapshot.enabled }}
  - name: authmesh-marks
    mountPath: /var/lib/authmesh
  {{- end }}
  {{- if include "authmesh.needsStateInMemory" . }}
  - name: authmesh-state
    mountPath: /run/authmesh-state
  {{- end }}
  {{- with .Values.workload.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* "true" for a single node without a snapshot volume. It starts only if it can write to its user's state folder. */}}
{{- define "authmesh.needsStateInMemory" -}}
{{- if not (or .Values.snapshot.enabled .Values.gossip.enabled (include "authmesh.hasRedis" .)) -}}true{{- end -}}
{{- end -}}

{{/* "true" if no two nodes have the same name. Pods of other releases may. */}}
{{- define "authmesh.hasUniqueNames" -}}
{{- if and (eq .Values.workload.kind "StatefulSet") (not .Values.gossip.extraSeeds) -}}true{{- end -}}
{{- end -}}

{{/* Secrets are mounted as whole directories, so that a change reaches a running node: it reads key ring, password and certificates again. */}}
{{- define "authmesh.volumes" -}}
{{- /* A sidecar has no fsGroup to read by. These volumes are mounted into its container alone, where nobody else is. */}}
{{- $mode := ternary "0444" "0440" (eq .Values.workload.kind "Sidecar") }}
- name: authmesh-config
  configMap:
    name: {{ include "authmesh.fullname" . }}
- name: authmesh-secrets
  projected:
    defaultMode: {{ $mode }}
    sources:
      - secret:
          name: {{ include "authmesh.keyRingSecret" . }}
          items:
            - key: {{ include "authmesh.keyRingKey" . }}
              path: key-ring
      {{- if .Values.admin.enabled }}
      - secret:
          name: {{ include "authmesh.adminSecret" . }}
          items:
            - key: {{ include "authmesh.adminKey" . }}
              path: admin-token
      {{- end }}
      {{- if .Values.cacheApi.enabled }}
      - secret:
          name: {{ include "authmesh.cacheSecret" . }}
          items:
            - key: {{ include "authmesh.cacheKey" . }}
              path: cache-token
      {{- end }}
      {{- with .Values.tls.existingSecret }}
      - secret:
          name: {{ . }}
          items:
            - key: tls.crt
              path: tls.crt
            - key: tls.key
              path: tls.key
      {{- end }}
      {{- if .Values.valkey.enabled }}
      - secret:
          name: {{ include "authmesh.valkey" . }}-auth
          items:
            - key: password
              path: redis-password
      - secret:
          name: {{ include "authmesh.valkeyTlsSecret" . }}
          items:
            - key: ca.crt
              path: redis-ca.crt
            - key: tls.crt
              path: redis-client.crt
            - key: tls.key
              path: redis-client.key
      {{- else if .Values.redis.url }}
      {{- if .Values.redis.existingSecret }}
      - secret:
          name: {{ .Values.redis.existingSecret }}
          items:
            - key: {{ .Values.redis.existingSecretKey }}
              path: redis-password
      {{- end }}
      {{- if .Values.redis.sentinel.existingSecret }}
      - secret:
          name: {{ .Values.redis.sentinel.existingSecret }}
          items:
            - key: {{ default "password" .Values.redis.sentinel.existingSecretKey }}
              path: sentinel-password
      {{- end }}
      {{- if .Values.redis.tls.caSecret }}
      - secret:
          name: {{ .Values.redis.tls.caSecret }}
          items:
            - key: {{ .Values.redis.tls.caSecretKey }}
              path: redis-ca.crt
      {{- end }}
      {{- with include "authmesh.redisClientSecret" . }}
      - secret:
          name: {{ . }}
          items:
            - key: tls.crt
              path: redis-client.crt
            - key: tls.key
              path: redis-client.key
      {{- end }}
      {{- end }}
{{- range .Values.secretFiles }}
- name: authmesh-file-{{ .name }}
  secret:
    secretName: {{ .secretName }}
    defaultMode: {{ $mode }}
{{- end }}
{{- if include "authmesh.asksOwnCluster" .Values }}
# The API server serves its JWKS only to service accounts. The pod mounts no other token.
- name: authmesh-service-account
  projected:
    defaultMode: {{ $mode }}
    sources:
      - serviceAccountToken:
          path: token
          expirationSeconds: 3600
      - configMap:
          name: kube-root-ca.crt
          items:
            - key: ca.crt
              path: ca.crt
{{- end }}
{{- if and .Values.snapshot.enabled (ne (include "authmesh.snapshotVolume" .) "persistentVolumeClaim") }}
- name: authmesh-marks
  emptyDir:
    sizeLimit: {{ .Values.snapshot.size }}
{{- end }}
{{- if include "authmesh.needsStateInMemory" . }}
- name: authmesh-state
  emptyDir:
    medium: Memory
{{- end }}
{{- with .Values.workload.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* metadata and spec of a pod of the chart's own. */}}
{{- define "authmesh.pod" -}}
{{- $selector := printf "%s\n%s" (include "authmesh.selector" .) (include "authmesh.memberLabel" .) -}}
metadata:
  labels:
    {{- include "authmesh.podLabels" (dict "root" . "labels" .Values.workload.podLabels "selector" $selector) | nindent 4 }}
  annotations:
    {{- include "authmesh.mergeMaps" (list (dict "checksum/config" (include "authmesh.restartChecksum" .)) .Values.workload.podAnnotations) | nindent 4 }}
spec:
  serviceAccountName: {{ include "authmesh.serviceAccount" . }}
  automountServiceAccountToken: false
  # Service links would add AUTHMESH_* variables that are not settings.
  enableServiceLinks: false
  {{- with include "authmesh.imagePullSecrets" . }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.workload.priorityClassName }}
  priorityClassName: {{ . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ .Values.workload.terminationGracePeriodSeconds }}
  securityContext:
    {{- include "authmesh.podSecurity" . | nindent 4 }}
  containers:
    - {{- include "authmesh.container" . | nindent 6 }}
  volumes:
    {{- include "authmesh.volumes" . | nindent 4 }}
  {{- with .Values.workload.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.workload.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.workload.affinity }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if .Values.workload.topologySpread.enabled }}
  topologySpreadConstraints:
    {{- $spread := .Values.workload.topologySpread }}
    {{- range $label, $unsatisfiable := dict "kubernetes.io/hostname" $spread.whenUnsatisfiable "topology.kubernetes.io/zone" (default "ScheduleAnyway" $spread.zones) }}
    - maxSkew: 1
      topologyKey: {{ $label }}
      whenUnsatisfiable: {{ $unsatisfiable }}
      labelSelector:
        matchLabels:
          {{- include "authmesh.selector" $ | nindent 10 }}
    {{- end }}
  {{- end }}
{{- end -}}
