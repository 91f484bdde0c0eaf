{{/* What no schema can say: settings that contradict each other. Each message says what to do. */}}

{{- define "authmesh.validate" -}}
{{- $v := .Values -}}
{{- $redis := include "authmesh.hasRedis" . -}}
{{- if eq (toString $v.enabled) "false" -}}
{{- fail "enabled is false, but only a parent chart can switch this chart off: add `condition: authmesh.enabled` to the dependency in its Chart.yaml" -}}
{{- end -}}
{{- if regexMatch "[^a-z0-9-]" (include "authmesh.fullname" .) -}}
{{- fail "the release name contains a character that is not allowed in a Service name or a cluster name: set fullnameOverride to lower-case letters, digits and \"-\"" -}}
{{- end -}}
{{- if not $v.image.repository -}}
{{- fail "image.repository is empty, and authmesh has no public image. Build one in a clone of the repository with `cargo xtask dist --image REGISTRY/authmesh`, push it as described in docs/start/install.md, and add --set image.repository=REGISTRY/authmesh" -}}
{{- end -}}
{{- if regexMatch "(:[^/]*|@.*)$" $v.image.repository -}}
{{- fail "image.repository contains a tag or a digest: use image.tag or image.digest instead" -}}
{{- end -}}
{{- if not (or $v.issuers $v.cacheApi.enabled) -}}
{{- fail "issuers is empty, so no token could be accepted. Add an issuer: --set issuers[0].url=https://login.example.com --set issuers[0].audience=orders-api" -}}
{{- end -}}
{{- range $index, $issuer := $v.issuers -}}
{{- if not (or $issuer.url $issuer.preset) -}}
{{- fail (printf "issuers[%d] has neither a url nor a preset: set issuers[%d].url to the `iss` of its tokens" $index $index) -}}
{{- end -}}
{{- if not (or $issuer.audience $issuer.preset $v.config.danger.any_audience) -}}
{{- fail (printf "issuers[%d].audience is empty, so a token for any service would be accepted. Set your audience, or set config.danger.any_audience=true" $index) -}}
{{- end -}}
{{- end -}}
{{- if and $v.valkey.enabled $v.redis.url -}}
{{- fail "redis.url and valkey.enabled are mutually exclusive: use either your own Redis or the chart's Valkey" -}}
{{- end -}}
{{- range include "authmesh.redisUrls" . | fromJsonArray -}}
{{- if contains "@" . -}}
{{- fail "redis.url contains a user name or password: use redis.username and redis.existingSecret instead" -}}
{{- end -}}
{{- end -}}
{{- $responseMillis := include "authmesh.amount" (toString (default dict (default dict $v.config).redis).response_timeout) -}}
{{- if and $redis $responseMillis (lt (float64 $responseMillis) 200.0) -}}
{{- fail "config.redis.response_timeout must be at least 200ms, because a write also waits for a replica" -}}
{{- end -}}
{{- $sentinel := $v.redis.sentinel -}}
{{- if and $v.redis.url (not $sentinel.primary) (or $sentinel.username $sentinel.existingSecret) -}}
{{- fail "redis.sentinel has credentials, but no primary: set redis.sentinel.primary, or remove the credentials" -}}
{{- end -}}
{{- if not $v.redis.url -}}
{{- if or $sentinel.primary $v.redis.username $v.redis.existingSecret $v.redis.tls.caSecret $v.redis.tls.clientSecret $v.redis.tls.certManager.enabled -}}
{{- fail "redis.url is empty, but other redis values are set: set redis.url, or remove those values" -}}
{{- end -}}
{{- end -}}
{{- $tls := list -}}
{{- range include "authmesh.redisUrls" . | fromJsonArray -}}{{- $tls = append $tls (hasPrefix "rediss://" .) | uniq -}}{{- end -}}
{{- if gt (len $tls) 1 -}}
{{- fail "redis.url mixes URLs with and without TLS: use rediss:// for all of them" -}}
{{- end -}}
{{- if and (has false $tls) (or $v.redis.tls.caSecret $v.redis.tls.clientSecret $v.redis.tls.certManager.enabled) -}}
{{- fail "redis.tls is set, but redis.url does not use TLS: use rediss://" -}}
{{- end -}}
{{- $many := or (gt (int $v.workload.replicas) 1) $v.autoscaling.enabled (eq $v.workload.kind "Sidecar") -}}
{{- if and $many (not $redis) (not $v.gossip.enabled) -}}
{{- fail "the release has several nodes but neither Redis nor gossip, so a revocation would apply on only one node: set redis.url, gossip.enabled=true or workload.replicas=1" -}}
{{- end -}}
{{- if and (eq $v.workload.kind "Sidecar") (not $redis) (not $v.gossip.expect) -}}
{{- fail "gossip.expect is missing: with sidecars and without Redis, the chart cannot determine the initial number of nodes. Set gossip.expect to the number of your pods, or set redis.url" -}}
{{- end -}}
{{- $fixed := and (ne $v.workload.kind "Sidecar") (not $v.autoscaling.enabled) -}}
{{- if and $fixed $v.gossip.enabled (not $redis) $v.gossip.expect (le (mul 2 (int $v.gossip.expect)) (int $v.workload.replicas)) -}}
{{- fail (printf "gossip.expect is %d of %d nodes: without Redis it must be more than half, or nodes that start during a network partition could form a second cluster. Raise gossip.expect, or remove it" (int $v.gossip.expect) (int $v.workload.replicas)) -}}
{{- end -}}
{{- if and $v.autoscaling.enabled (eq $v.workload.kind "Sidecar") -}}
{{- fail "autoscaling.enabled has nothing to scale with workload.kind=Sidecar: disable it, and scale your own workload instead" -}}
{{- end -}}
{{- if and $v.autoscaling.enabled (gt (int $v.autoscaling.minReplicas) (int $v.autoscaling.maxReplicas)) -}}
{{- fail "autoscaling.minReplicas is greater than autoscaling.maxReplicas" -}}
{{- end -}}
{{- if and $v.snapshot.enabled (eq $v.snapshot.volume "persistentVolumeClaim") (ne $v.workload.kind "StatefulSet") -}}
{{- fail "snapshot.volume=persistentVolumeClaim needs workload.kind=StatefulSet, because every node needs its own volume" -}}
{{- end -}}
{{- if lt (int $v.workload.terminationGracePeriodSeconds) (add (int $v.workload.preStopSeconds) 10) -}}
{{- fail "workload.terminationGracePeriodSeconds must be at least workload.preStopSeconds + 10, so that in-flight requests can finish and the node can leave the cluster" -}}
{{- end -}}
{{- if and $v.logout.enabled (not (include "authmesh.logoutClients" .)) -}}
{{- fail "logout.enabled is true, but no issuer has logout.client_ids, so no logout token could be accepted. Set issuers[0].logout.client_ids" -}}
{{- end -}}
{{- $hasLogoutListener := $v.logout.enabled -}}
{{- range $v.workload.extraEnv -}}{{- if eq .name "AUTHMESH_LOGOUT_LISTEN" -}}{{- $hasLogoutListener = true -}}{{- end -}}{{- end -}}
{{- if and (include "authmesh.logoutClients" .) (not $hasLogoutListener) -}}
{{- fail "an issuer has logout.client_ids, but logout.enabled is false, so no logout token could arrive: set logout.enabled=true, or remove logout.client_ids" -}}
{{- end -}}
{{- if and $v.valkey.enabled (eq $v.valkey.tls.mode "existingSecret") (not $v.valkey.tls.existingSecret) -}}
{{- fail "valkey.tls.mode is existingSecret, but valkey.tls.existingSecret is empty: set it to a Secret with tls.crt, tls.key and ca.crt" -}}
{{- end -}}
{{- if and $v.valkey.enabled (eq $v.valkey.tls.mode "certManager") (not $v.valkey.tls.issuerRef) -}}
{{- fail "valkey.tls.mode is certManager, but valkey.tls.issuerRef is empty: set it to an Issuer or ClusterIssuer" -}}
{{- end -}}
{{- if and $v.redis.tls.certManager.enabled (not $v.redis.tls.certManager.issuerRef) -}}
{{- fail "redis.tls.certManager.enabled is true, but redis.tls.certManager.issuerRef is empty: set it to an Issuer or ClusterIssuer" -}}
{{- end -}}
{{- if and $v.redis.tls.certManager.enabled $v.redis.tls.clientSecret -}}
{{- fail "redis.tls.clientSecret and redis.tls.certManager.enabled are mutually exclusive: remove one of them" -}}
{{- end -}}
{{- if and $v.test.tokenSecret $v.test.clientCredentials.tokenUrl -}}
{{- fail "test.tokenSecret and test.clientCredentials.tokenUrl are mutually exclusive: remove one of them" -}}
{{- end -}}
{{- if and $v.test.clientCredentials.tokenUrl (not $v.test.clientCredentials.existingSecret) -}}
{{- fail "test.clientCredentials.existingSecret is empty: set it to a Secret with the keys client-id and client-secret" -}}
{{- end -}}
{{- $ports := list 8400 -}}
{{- if $v.admin.enabled -}}{{- $ports = append $ports (int $v.admin.port) -}}{{- end -}}
{{- if $v.logout.enabled -}}{{- $ports = append $ports (int $v.logout.port) -}}{{- end -}}
{{- if $v.cacheApi.enabled -}}{{- $ports = append $ports (int $v.cacheApi.port) -}}{{- end -}}
{{- if $v.gossip.enabled -}}{{- $ports = append $ports (int $v.gossip.port) -}}{{- end -}}
{{- with dig "tokens" "listen" "" $v.config | default "" | regexFind "[0-9]+$" -}}{{- $ports = append $ports (int .) -}}{{- end -}}
{{- if ne (len $ports) (len (uniq $ports)) -}}
{{- fail "two listeners have the same port. These ports must all differ: 8400 (forward auth), admin.port, logout.port, cacheApi.port, gossip.port and the port of config.tokens.listen" -}}
{{- end -}}
{{- include "authmesh.checkKind" . -}}
{{- include "authmesh.checkSettings" . -}}
{{- include "authmesh.checkMembers" . -}}
{{- include "authmesh.checkTls" . -}}
{{- end -}}

{{- define "authmesh.logoutClients" -}}
{{- range .Values.issuers -}}{{- if dig "logout" "client_ids" list . -}}true{{- end -}}{{- end -}}
{{- end -}}
