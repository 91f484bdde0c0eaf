{{/* The TLS certificates of the chart's Valkey. */}}

{{- define "authmesh.valkey.generatesCertificates" -}}
{{- if and .Values.valkey.enabled (eq .Values.valkey.tls.mode "generated") -}}true{{- end -}}
{{- end -}}

{{- define "authmesh.valkey.hosts" -}}
{{- $name := include "authmesh.valkey" . -}}
{{- $base := printf "%s.%s.svc" $name .Release.Namespace -}}
{{- list "localhost" $base (printf "*.%s" $base) (printf "%s.cluster.local" $base) (printf "*.%s.cluster.local" $base) | toJson -}}
{{- end -}}

{{/*
What this upgrade does with the generated certificates, as JSON: `act` is "make", "keep", or "wait" if they are due and cannot be replaced yet;
`issued` is when the present ones were made, in seconds since 1970. They last for 730 days, and are due after 365.

Their authority stays, so servers and nodes trust new ones at once. If the key of the authority is missing, one upgrade adds a new
authority to those that all trust, and the next one can replace the certificates.
*/}}
{{- define "authmesh.valkey.renewal" -}}
{{- $name := include "authmesh.valkey" . -}}
{{- $servers := lookup "v1" "Secret" .Release.Namespace (printf "%s-tls" $name) | default dict -}}
{{- $authority := lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $name) | default dict -}}
{{- $now := now | unixEpoch | int64 -}}
{{- $issued := dig "metadata" "annotations" "authmesh-issued" (include "authmesh.created" $servers) $servers | int64 -}}
{{- $act := "keep" -}}
{{- if not (dig "data" "tls.key" "" $servers) -}}
{{- $act = "make" -}}
{{- else if gt (sub $now $issued) (mul 365 86400) -}}
{{- /* Secrets reach all pods within minutes. */ -}}
{{- $is_known := gt (sub $now (include "authmesh.created" $authority | int64)) 3600 -}}
{{- $act = ternary "make" "wait" (and $is_known (ne (dig "data" "tls.key" "" $authority) "")) -}}
{{- end -}}
{{- dict "act" $act "issued" (toString (ternary $now $issued (eq $act "make"))) | toJson -}}
{{- end -}}

{{/* The generated certificates as JSON: `authority` and `servers`, the data of both secrets. */}}
{{- define "authmesh.valkey.certificates" -}}
{{- $name := include "authmesh.valkey" . -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace (printf "%s-tls" $name) | default dict -}}
{{- $liveAuthority := lookup "v1" "Secret" .Release.Namespace (printf "%s-ca" $name) | default dict -}}
{{- $servers := pick (dig "data" dict $live) "ca.crt" "tls.crt" "tls.key" -}}
{{- $authority := pick (dig "data" dict $liveAuthority) "ca.crt" "tls.crt" "tls.key" -}}
{{- if not (get $authority "tls.key") -}}
{{- $new := genCA (printf "%s-authority" $name) 7300 -}}
{{- $trusted := printf "%s%s" (get $servers "ca.crt" | b64dec) $new.Cert -}}
{{- $authority = dict "ca.crt" (b64enc $trusted) "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) -}}
{{- end -}}
{{- if eq (include "authmesh.valkey.renewal" . | fromJson).act "make" -}}
{{- $signer := buildCustomCert (get $authority "tls.crt") (get $authority "tls.key") -}}
{{- $hosts := include "authmesh.valkey.hosts" . | fromJsonArray -}}
{{- $new := genSignedCert $name (list "127.0.0.1") $hosts 730 $signer -}}
{{- $servers = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) -}}
{{- end -}}
{{- $_ := set $servers "ca.crt" (get $authority "ca.crt") -}}
{{- dict "authority" $authority "servers" $servers | toJson -}}
{{- end -}}

{{/* When an object was created, in seconds since 1970; 0 without one. */}}
{{- define "authmesh.created" -}}
{{- with dig "metadata" "creationTimestamp" "" . -}}
{{- toDate "2006-01-02T15:04:05Z07:00" . | unixEpoch -}}
{{- else -}}
0
{{- end -}}
{{- end -}}
