{{- if and .Values.test.enabled (ne .Values.workload.kind "Sidecar") }}
{{- $test := .Values.test }}
{{- $tls := include "authmesh.serverUsesTls" . }}
{{- $caKey := "" }}
{{- if $tls }}{{ $caKey = .Values.tls.caSecretKey }}{{ end }}
{{- $service := printf "%s.%s.svc" (include "authmesh.fullname" .) .Release.Namespace }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "authmesh.fullname" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  verify.sh: |
    {{- .Files.Get "files/verify.sh" | nindent 4 }}
  {{- if $tls }}
  verify-tls.sh: |
    {{- .Files.Get "files/verify-tls.sh" | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "authmesh.fullname" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labelsWith" (dict "root" . "labels" (dict "app.kubernetes.io/component" "test")) | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  serviceAccountName: {{ include "authmesh.serviceAccount" . }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "authmesh.imagePullSecrets" . }}
  imagePullSecrets:
    {{- . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "authmesh.podSecurity" . | nindent 4 }}
  containers:
    - name: test
      image: {{ include "authmesh.image" (dict "root" . "image" $test.image "default" "latest") | quote }}
      imagePullPolicy: {{ $test.image.pullPolicy }}
      command: [sh, /scripts/verify{{ if $tls }}-tls{{ end }}.sh]
      env:
        - name: AUTHMESH_URL
        {{- if $tls }}
          value: https://{{ include "authmesh.tlsServerName" . }}:{{ .Values.service.port }}
        - name: SERVICE_HOST
          value: {{ $service }}
        {{- else }}
          value: http://{{ $service }}:{{ .Values.service.port }}
        {{- end }}
        - name: TEST_PATH
          value: {{ $test.path | quote }}
        {{- with $test.clientCredentials }}
        {{- if .tokenUrl }}
        - name: TOKEN_URL
          value: {{ .tokenUrl | quote }}
        - name: TOKEN_AUTH
          value: {{ .authMethod | quote }}
        - name: TOKEN_SCOPE
          value: {{ .scope | quote }}
        - name: TOKEN_AUDIENCE
          value: {{ .audience | quote }}
        - name: TOKEN_RESOURCE
          value: {{ .resource | quote }}
        {{- end }}
        {{- end }}
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
        limits:
          memory: 64Mi
      securityContext:
        {{- include "authmesh.containerSecurity" . | nindent 8 }}
      volumeMounts:
        - name: scripts
          mountPath: /scripts
          readOnly: true
        - name: tmp
          mountPath: /tmp
        {{- if $caKey }}
        - name: tls
          mountPath: /tls
          readOnly: true
        {{- end }}
        {{- if $test.clientCredentials.tokenUrl }}
        - name: credentials
          mountPath: /credentials
          readOnly: true
        {{- end }}
        {{- if $test.tokenSecret }}
        - name: token
          mountPath: /token
          readOnly: true
        {{- end }}
  volumes:
    - name: scripts
      configMap:
        name: {{ include "authmesh.fullname" . }}-test
    - name: tmp
      emptyDir:
        medium: Memory
        sizeLimit: 4Mi
    {{- with $caKey }}
    - name: tls
      secret:
        secretName: {{ $.Values.tls.existingSecret }}
        # A Secret from a public CA may lack the key.
        optional: true
        items:
          - key: {{ . }}
            path: ca.crt
    {{- end }}
    {{- if $test.clientCredentials.tokenUrl }}
    - name: credentials
      secret:
        secretName: {{ $test.clientCredentials.existingSecret }}
        defaultMode: 0440
    {{- end }}
    {{- with $test.tokenSecret }}
    - name: token
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
{{- end }}
