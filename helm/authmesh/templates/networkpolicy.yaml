{{- if and .Values.networkPolicy.enabled (ne .Values.workload.kind "Sidecar") }}
{{- $policy := .Values.networkPolicy }}
{{- /*
The ports of issuers, of a collector and of Redis, as their URLs name them. Behind a Service in this cluster that is the port of the Service, and
most networks judge a connection by the port of the pod that it is sent on to: issuerPodPorts and redisPodPorts open those.
*/}}
{{- $urls := list }}
{{- range $index, $_ := .Values.issuers }}
{{- $urls = concat $urls (list (default "" .jwks_url) (dig "upstream" "endpoint" "" .)) }}
{{- /* Any other url is only a name. */}}
{{- $isOwn := include "authmesh.signsOwnTokens" (dict "values" $.Values "index" $index) }}
{{- if and (not $isOwn) (or (hasPrefix "https://" (default "" .url)) (include "authmesh.discovered" .)) }}{{ $urls = append $urls (default "" .url) }}{{ end }}
{{- if .preset }}{{ $urls = append $urls "https://preset" }}{{ end }}
{{- /* A server of your own may have a port. */}}
{{- range .preset }}
{{- if regexMatch "^https?://" (toString .) }}
{{- $urls = append $urls . }}
{{- else if regexMatch "^[^/:@]+:[0-9]+(/|$)" (toString .) }}
{{- $urls = append $urls (printf "https://preset%s" (regexFind ":[0-9]+" .)) }}
{{- end }}
{{- end }}
{{- /* The discovery document names the API server's own address, and not that of its Service. */}}
{{- if include "authmesh.isOwnCluster" . }}{{ $urls = append $urls "https://kubernetes:6443" }}{{ end }}
{{- end }}
{{- $issuerPorts := default list $policy.issuerPodPorts }}
{{- range (include "authmesh.collectors" . | fromJson).ports }}{{ $issuerPorts = prepend $issuerPorts (int .) }}{{ end }}
{{- range without $urls "" }}
{{- $url := urlParse . }}
{{- $port := regexFind ":[0-9]+$" $url.host | trimPrefix ":" }}
{{- $issuerPorts = prepend $issuerPorts (int (default (ternary "80" "443" (eq $url.scheme "http")) $port)) }}
{{- end }}
{{- $redisPorts := list }}
{{- if and .Values.redis.url $policy.redisPodPorts }}{{ $redisPorts = $policy.redisPodPorts }}{{ end }}
{{- /* The URLs of Sentinels do not reveal the port of Redis. */}}
{{- if .Values.redis.sentinel.primary }}{{ $redisPorts = append $redisPorts 6379 }}{{ end }}
{{- range include "authmesh.redisUrls" . | fromJsonArray }}
{{- $redisPorts = append $redisPorts (int (default "6379" (regexFind ":[0-9]+/?0?$" . | trimPrefix ":" | trimSuffix "/0" | trimSuffix "/"))) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "authmesh.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "authmesh.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "authmesh.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.restrictEgress }}, Egress{{ end }}]
  ingress:
    # Forward auth, services, health and metrics.
    - ports:
        - port: 8400
      {{- if $policy.askers }}
      from:
        {{- toYaml (concat $policy.askers $policy.scrapers) | nindent 8 }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name }}
              app.kubernetes.io/component: test
        {{- range include "authmesh.services" . | fromJsonArray }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .namespace | quote }}
          podSelector:
            matchLabels:
              {{- toYaml .podLabels | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- if .Values.gossip.enabled }}
    # Gossip between nodes.
    - ports:
        - port: {{ .Values.gossip.port }}
          protocol: UDP
        - port: {{ .Values.gossip.port }}
          protocol: TCP
      from:
        {{- include "authmesh.members" . | nindent 8 }}
    {{- end }}
    {{- if .Values.logout.enabled }}
    - ports:
        - port: {{ .Values.logout.port }}
      {{- with $policy.logoutSenders }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if .Values.cacheApi.enabled }}
    - ports:
        - port: {{ .Values.cacheApi.port }}
      {{- with $policy.cacheClients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- with include "authmesh.tokensPort" . }}
    - ports:
        - port: {{ . }}
      {{- with $policy.tokenClients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if and .Values.admin.enabled .Values.admin.expose $policy.operators }}
    - ports:
        - port: {{ .Values.admin.port }}
      from:
        {{- toYaml $policy.operators | nindent 8 }}
    {{- end }}
    {{- with $policy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- if .Values.networkPolicy.restrictEgress }}
  egress:
    {{- include "authmesh.names" . | nindent 4 }}
    {{- if .Values.gossip.enabled }}
    - ports:
        {{- $ports := list (int .Values.gossip.port) }}
        {{- range .Values.gossip.extraSeeds }}{{ $ports = append $ports (regexFind "[0-9]+$" . | int) }}{{ end }}
        {{- range $ports | uniq }}
        - port: {{ . }}
          protocol: UDP
        - port: {{ . }}
          protocol: TCP
        {{- end }}
      to:
        {{- include "authmesh.members" . | nindent 8 }}
    {{- end }}
    {{- if $redisPorts }}
    # Redis.
    - ports:
        {{- range $redisPorts | uniq }}
        - port: {{ . }}
        {{- end }}
      {{- if .Values.valkey.enabled }}
      to:
        - podSelector:
            matchLabels:
              {{- include "authmesh.valkey.selector" . | nindent 14 }}
      {{- else if $policy.redisPeers }}
      to:
        {{- toYaml $policy.redisPeers | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- $database := dig "tokens" "database" "" .Values.config | default "" }}
    {{- if hasPrefix "postgres" $database }}
    # The database of token records.
    - ports:
        {{- $hosts := regexReplaceAll "^[a-z]+://([^@/?]*@)?([^/?]*).*$" $database "${2}" }}
        {{- $ports := list }}
        {{- range splitList "," $hosts }}{{ $ports = append $ports (regexFind ":[0-9]+$" . | trimPrefix ":" | default "5432") }}{{ end }}
        {{- range $ports | uniq }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    # Identity providers and the OpenTelemetry collector.
    - ports:
        {{- range $issuerPorts | uniq }}
        - port: {{ . }}
        {{- end }}
      {{- with $policy.issuerPeers }}
      to:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- with $policy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
