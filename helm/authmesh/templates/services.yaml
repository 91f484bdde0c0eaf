{{- $name := include "authmesh.fullname" . }}
{{- $tls := include "authmesh.tlsListeners" . | fromJsonArray }}
{{- $scheme := include "authmesh.scheme" . }}
{{- if ne .Values.workload.kind "Sidecar" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labelsWith" (dict "root" . "labels" (dict "app.kubernetes.io/component" "node")) | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  internalTrafficPolicy: {{ .Values.service.internalTrafficPolicy }}
  selector:
    {{- include "authmesh.selector" . | nindent 4 }}
  ports:
    - name: {{ $scheme }}
      port: {{ .Values.service.port }}
      targetPort: {{ $scheme }}
      {{- if has "server" $tls }}
      appProtocol: https
      {{- end }}
{{- end }}
{{- if or .Values.gossip.enabled (eq .Values.workload.kind "StatefulSet") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "authmesh.headless" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "authmesh.memberLabel" . | nindent 4 }}
  ports:
    {{- if .Values.gossip.enabled }}
    {{- /*
    Helm 3 and `kubectl apply` identify a port by its number alone, so they cannot change the second of two ports with one number.
    UDP therefore has another number, which nothing uses: nodes send to the addresses and ports of pods.

    The TCP port has a name other than `gossip-tcp`, and no targetPort. Without both differences, a patch of a Service that has
    the two ports under one number would drop this port.
    */}}
    - name: gossip-udp
      port: {{ sub (int .Values.gossip.port) 1 | default 2 }}
      protocol: UDP
      targetPort: {{ .Values.gossip.port }}
    # The callee speaks first, so a service mesh must not wait for the caller's first bytes to detect the protocol.
    - name: tcp-gossip
      port: {{ .Values.gossip.port }}
      protocol: TCP
      appProtocol: tcp
    {{- else }}
    - name: {{ $scheme }}
      port: 8400
      targetPort: 8400
      {{- if has "server" $tls }}
      appProtocol: https
      {{- end }}
    {{- end }}
{{- end }}
{{- if and .Values.admin.enabled .Values.admin.expose (ne .Values.workload.kind "Sidecar") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "authmesh.selector" . | nindent 4 }}
  ports:
    - name: admin
      port: {{ .Values.admin.port }}
      targetPort: admin
      {{- if has "admin" $tls }}
      appProtocol: https
      {{- end }}
{{- end }}
{{- if and .Values.logout.enabled (ne .Values.workload.kind "Sidecar") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-logout
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  {{- with .Values.logout.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "authmesh.selector" . | nindent 4 }}
  ports:
    - name: logout
      port: {{ .Values.logout.port }}
      targetPort: logout
      {{- if has "logout" $tls }}
      appProtocol: https
      {{- end }}
{{- end }}
{{- if and .Values.cacheApi.enabled (ne .Values.workload.kind "Sidecar") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-cache
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
  {{- with .Values.cacheApi.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    {{- include "authmesh.selector" . | nindent 4 }}
  ports:
    - name: cache
      port: {{ .Values.cacheApi.port }}
      targetPort: cache
      {{- if has "cache_api" $tls }}
      appProtocol: https
      {{- end }}
{{- end }}
{{- if and (include "authmesh.tokensPort" .) (ne .Values.workload.kind "Sidecar") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-tokens
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "authmesh.selector" . | nindent 4 }}
  ports:
    - name: tokens
      port: {{ include "authmesh.tokensPort" . }}
      targetPort: tokens
      {{- if has "tokens" $tls }}
      appProtocol: https
      {{- end }}
{{- end }}
