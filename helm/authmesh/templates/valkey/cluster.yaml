{{- if .Values.valkey.enabled }}
{{- $valkey := .Values.valkey }}
{{- $name := include "authmesh.valkey" . }}
{{- $servers := mul (int $valkey.primaries) (add 1 (int $valkey.replicasPerPrimary)) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "authmesh.valkey.selector" . | nindent 4 }}
  ports:
    - name: valkey
      port: 6379
    - name: bus
      port: 16379
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
data:
  valkey.conf: |
    {{- tpl (.Files.Get "files/valkey.conf") . | nindent 4 }}
  {{- range list "start.sh" "manage.sh" "plan.awk" }}
  {{ . }}: |
    {{- $.Files.Get (printf "files/%s" .) | nindent 4 }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $servers }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "authmesh.valkey.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "authmesh.podLabels" (dict "root" . "selector" (include "authmesh.valkey.selector" .)) | nindent 8 }}
      annotations:
        checksum/config: {{ printf "%s%s" (tpl (.Files.Get "files/valkey.conf") .) (.Files.Get "files/start.sh") | sha256sum }}
    spec:
      serviceAccountName: {{ include "authmesh.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      {{- with include "authmesh.imagePullSecrets" . }}
      imagePullSecrets:
        {{- . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "authmesh.podSecurity" . | nindent 8 }}
      affinity:
        podAntiAffinity:
          {{- if eq $valkey.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "authmesh.valkey.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "authmesh.valkey.selector" . | nindent 20 }}
          {{- end }}
      {{- with $valkey.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $valkey.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: valkey
          image: {{ include "authmesh.image" (dict "root" . "image" $valkey.image "default" "latest") | quote }}
          imagePullPolicy: {{ $valkey.image.pullPolicy }}
          command: [sh, /etc/valkey/start.sh]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: ANNOUNCE
              value: $(POD_NAME).{{ $name }}.{{ .Release.Namespace }}.svc
          ports:
            - name: valkey
              containerPort: 6379
            - name: bus
              containerPort: 16379
          startupProbe:
            tcpSocket:
              port: valkey
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            tcpSocket:
              port: valkey
            periodSeconds: 10
            failureThreshold: 3
          # A rolling update stops the next server only after this one has rejoined the cluster and has its data.
          readinessProbe:
            exec:
              command: [sh, /etc/valkey/start.sh, ready]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $valkey.resources | nindent 12 }}
          securityContext:
            {{- include "authmesh.containerSecurity" . | nindent 12 }}
          volumeMounts:
            {{- include "authmesh.valkey.mounts" . | nindent 12 }}
            - name: data
              mountPath: /data
      volumes:
        {{- include "authmesh.valkey.volumes" . | nindent 8 }}
        {{- if not $valkey.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
  {{- if $valkey.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $valkey.persistence.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $valkey.persistence.size }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "authmesh.valkey.selector" . | nindent 6 }}
---
# Creates the Valkey Cluster, and repairs it whenever a server has been replaced.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-manager
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Two managers could assign the same slots to different servers.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "authmesh.valkey.managerSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "authmesh.podLabels" (dict "root" . "selector" (include "authmesh.valkey.managerSelector" .)) | nindent 8 }}
      annotations:
        checksum/script: {{ .Files.Get "files/manage.sh" | sha256sum }}
    spec:
      serviceAccountName: {{ include "authmesh.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "authmesh.imagePullSecrets" . }}
      imagePullSecrets:
        {{- . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "authmesh.podSecurity" . | nindent 8 }}
      {{- with $valkey.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $valkey.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: manager
          image: {{ include "authmesh.image" (dict "root" . "image" $valkey.image "default" "latest") | quote }}
          imagePullPolicy: {{ $valkey.image.pullPolicy }}
          command: [sh, /etc/valkey/manage.sh]
          env:
            - name: PEERS
              value: {{ include "authmesh.valkey.servers" . | quote }}
            - name: PRIMARIES
              value: {{ $valkey.primaries | quote }}
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              memory: 64Mi
          securityContext:
            {{- include "authmesh.containerSecurity" . | nindent 12 }}
          volumeMounts:
            {{- include "authmesh.valkey.mounts" . | nindent 12 }}
      volumes:
        {{- include "authmesh.valkey.volumes" . | nindent 8 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "authmesh.valkey.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.restrictEgress }}, Egress{{ end }}]
  ingress:
    - ports:
        - port: 6379
      from:
        - podSelector:
            matchLabels:
              {{- include "authmesh.memberLabel" . | nindent 14 }}
        - podSelector:
            matchLabels:
              {{- include "authmesh.valkey.managerSelector" . | nindent 14 }}
    - ports:
        - port: 6379
        - port: 16379
      from:
        - podSelector:
            matchLabels:
              {{- include "authmesh.valkey.selector" . | nindent 14 }}
  {{- if .Values.networkPolicy.restrictEgress }}
  egress:
    {{- include "authmesh.names" . | nindent 4 }}
    - ports:
        - port: 6379
        - port: 16379
      to:
        - podSelector:
            matchLabels:
              {{- include "authmesh.valkey.selector" . | nindent 14 }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "authmesh.valkey.managerSelector" -}}
app.kubernetes.io/name: {{ include "authmesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: valkey-manager
{{- end -}}

{{- define "authmesh.valkey.servers" -}}
{{- $name := include "authmesh.valkey" . -}}
{{- $servers := list -}}
{{- range $index := until (int (mul (int .Values.valkey.primaries) (add 1 (int .Values.valkey.replicasPerPrimary)))) -}}
{{- $servers = append $servers (printf "%s-%d.%s.%s.svc:6379" $name $index $name $.Release.Namespace) -}}
{{- end -}}
{{- join " " $servers -}}
{{- end -}}

{{- define "authmesh.valkey.mounts" -}}
- name: config
  mountPath: /etc/valkey
  readOnly: true
- name: auth
  mountPath: /run/secrets/valkey
  readOnly: true
- name: tls
  mountPath: /run/secrets/tls
  readOnly: true
{{- end -}}

{{- define "authmesh.valkey.volumes" -}}
- name: config
  configMap:
    name: {{ include "authmesh.valkey" . }}
- name: auth
  secret:
    secretName: {{ include "authmesh.valkey" . }}-auth
    defaultMode: 0440
- name: tls
  secret:
    secretName: {{ include "authmesh.valkeyTlsSecret" . }}
    defaultMode: 0440
{{- end -}}
