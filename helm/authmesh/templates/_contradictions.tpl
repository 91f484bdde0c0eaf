{{/* Settings that a node refuses because of others. */}}

{{/*
The value of a setting as text, or else its default. Takes (dict "rules" RULES "path" "issuers[]" "key" "keys.deadline" "table" MAP).
*/}}
{{- define "authmesh.effective" -}}
{{- $value := .table -}}
{{- range splitList "." .key -}}
{{- if kindIs "map" $value -}}{{- $value = get $value . -}}{{- else -}}{{- $value = "" -}}{{- end -}}
{{- end -}}
{{- if or (kindIs "invalid" $value) (eq (toString $value) "") -}}
{{- $value = get (get .rules (printf "%s.%s" .path .key) | default dict) "default" -}}
{{- end -}}
{{- if kindIs "float64" $value -}}{{- printf "%.0f" $value -}}{{- else -}}{{- toString $value -}}{{- end -}}
{{- end -}}

{{/* Only what the user has set can contradict itself: defaults give way. */}}
{{- define "authmesh.checkOrder" -}}
{{- $tables := list (dict "at" "config.gossip" "path" "gossip" "table" .values.config.gossip) -}}
{{- range $index, $issuer := .values.issuers -}}
{{- $tables = append $tables (dict "at" (printf "issuers[%d]" $index) "path" "issuers[]" "table" $issuer) -}}
{{- end -}}
{{- range $pair := .program.order -}}
{{- range $tables -}}
{{- $given := dict "rules" dict "path" .path "table" .table -}}
{{- $prefix := printf "%s." .path -}}
{{- if hasPrefix $prefix $pair.lesser -}}
{{- $lesser := trimPrefix $prefix $pair.lesser -}}
{{- $greater := trimPrefix $prefix $pair.greater -}}
{{- $less := include "authmesh.effective" (set $given "key" $lesser) -}}
{{- $more := include "authmesh.effective" (set $given "key" $greater) -}}
{{- if and $less $more -}}
{{- $a := include "authmesh.amount" $less | float64 -}}
{{- $b := include "authmesh.amount" $more | float64 -}}
{{- if or (gt $a $b) (and (eq $a $b) (not $pair.equal)) -}}
{{- $words := ternary "at most" "less than" $pair.equal -}}
{{- fail (printf "%s.%s, which is %s, must be %s %s.%s, which is %s" .at $lesser $less $words .at $greater $more) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Many servers take "_", "-" and "." in a header's name for the same character. */}}
{{- define "authmesh.checkHeaders" -}}
{{- $own := default dict .headers -}}
{{- $seen := dict -}}
{{- range $path, $rule := .program.settings -}}
{{- if hasPrefix "server.headers." $path -}}
{{- $key := trimPrefix "server.headers." $path -}}
{{- $name := ternary (get $own $key) $rule.default (hasKey $own $key) | lower | replace "_" "-" | replace "." "-" -}}
{{- if and $name (hasKey $seen $name) -}}
{{- fail (printf "config.server.headers.%s is the same header as %s: header names must differ in more than letter case and the characters `-`, `_` and `.`" $key (get $seen $name)) -}}
{{- end -}}
{{- $_ := set $seen $name $key -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "authmesh.checkTokens" -}}
{{- $tokens := dig "tokens" dict .config -}}
{{- $variables := list -}}
{{- range .workload.extraEnv -}}{{- $variables = append $variables .name -}}{{- end -}}
{{- $given := list -}}
{{- range list "database" "password_file" "key_ring_file" "issuer" "audience" "listen" -}}
{{- if or (get $tokens .) (has (printf "AUTHMESH_TOKENS_%s" (upper .)) $variables) -}}{{- $given = append $given . -}}{{- end -}}
{{- end -}}
{{- if has "database" $given -}}
{{- range list "key_ring_file" "issuer" "audience" -}}
{{- if not (has . $given) -}}
{{- fail (printf "config.tokens.%s is missing: it is required when config.tokens.database is set" .) -}}
{{- end -}}
{{- end -}}
{{- else if $given -}}
{{- fail (printf "config.tokens.%s has no effect without config.tokens.database: set the database, or remove this value" (first $given)) -}}
{{- end -}}
{{- $issuer := default "" $tokens.issuer -}}
{{- if and (hasPrefix "http://" $issuer) (not .config.danger.allow_http) -}}
{{- fail "config.tokens.issuer is plain HTTP, so an attacker on the network could forge tokens: use https://, or for tests set config.danger.allow_http=true" -}}
{{- end -}}
{{- range $index, $other := .issuers -}}
{{- if and $issuer (eq $issuer (default "" $other.url)) -}}
{{- fail (printf "config.tokens.issuer is also issuers[%d].url: remove that issuer, because the nodes accept their own tokens without it" $index) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A node does not start if it cannot write the file. */}}
{{- define "authmesh.checkAudit" -}}
{{- $file := dig "audit" "file" "" .config | default "" -}}
{{- if and $file (not (hasPrefix "/" $file)) -}}
{{- fail "config.audit.file is relative to /etc/authmesh, which is read-only: use an absolute path in a writable volume, such as /var/lib/authmesh/audit.jsonl" -}}
{{- end -}}
{{- $there := and .snapshot.enabled (hasPrefix "/var/lib/authmesh/" $file) -}}
{{- range .workload.extraVolumeMounts -}}
{{- if and (hasPrefix (printf "%s/" (trimSuffix "/" .mountPath)) $file) (not .readOnly) -}}{{- $there = true -}}{{- end -}}
{{- end -}}
{{- if and $file (not $there) -}}
{{- fail "config.audit.file is not in a writable volume, and the container's root filesystem is read-only: add a volume with workload.extraVolumes and workload.extraVolumeMounts, or set config.audit.stderr=true instead" -}}
{{- end -}}
{{- end -}}

{{- define "authmesh.checkIssuers" -}}
{{- $values := .values -}}
{{- $program := .program -}}
{{- $urls := list -}}
{{- $opaque := "" -}}
{{- $variables := list -}}
{{- range $values.workload.extraEnv -}}{{- $variables = append $variables .name -}}{{- end -}}
{{- range $index, $issuer := $values.issuers -}}
{{- $at := printf "issuers[%d]" $index -}}
{{- $upstream := default dict $issuer.upstream -}}
{{- $url := default "" $issuer.url -}}
{{- with $issuer.preset -}}
{{- $made := include "authmesh.presetUrl" (dict "at" (printf "%s.preset" $at) "preset" . "presets" $program.presets) -}}
{{- if and $url (ne $url $made) -}}
{{- fail (printf "%s.url differs from the preset's URL, which is %s: remove either the url or the preset" $at $made) -}}
{{- end -}}
{{- $url = $made -}}
{{- end -}}
{{- $discovered := include "authmesh.discovered" $issuer -}}
{{- if include "authmesh.signsOwnTokens" (dict "values" $values "index" $index) -}}{{- $discovered = "" -}}{{- end -}}
{{- if and $url $discovered (not $issuer.preset) (not (hasPrefix "https://" $url)) (not (and (hasPrefix "http://" $url) $values.config.danger.allow_http)) -}}
{{- fail (printf "%s.url is plain HTTP or no URL, so discovery cannot use it: use https://, or set %s, or for tests set config.danger.allow_http=true" $at $discovered) -}}
{{- end -}}
{{- range $key, $asked := dict "preset" (ternary "" $url (empty $issuer.preset)) "jwks_url" $issuer.jwks_url "upstream.endpoint" $upstream.endpoint "preset.admin" (dig "preset" "admin" "" $issuer) -}}
{{- if and (hasPrefix "http://" (default "" $asked)) (not $values.config.danger.allow_http) -}}
{{- fail (printf "%s.%s is plain HTTP, so an attacker on the network could forge tokens: use https://, or for tests set config.danger.allow_http=true" $at $key) -}}
{{- end -}}
{{- end -}}
{{- if has $url $urls -}}
{{- fail (printf "%s.url duplicates an earlier issuer: merge the two entries" $at) -}}
{{- end -}}
{{- $urls = append $urls $url -}}
{{- $lifetime := include "authmesh.effective" (dict "rules" $program.settings "path" "issuers[]" "key" "upstream.inactive_lifetime" "table" $issuer) -}}
{{- if and (hasKey $upstream "inactive_cap") (not $upstream.inactive_cap) (ne (include "authmesh.amount" $lifetime) "0") -}}
{{- fail (printf "%s.upstream.inactive_cap is 0: to stop caching inactive tokens, set upstream.inactive_lifetime=0s instead" $at) -}}
{{- end -}}
{{- $validate := default "signature" $issuer.validate -}}
{{- if ne $validate "signature" -}}
{{- if ne (toString (dig "opaque" true $upstream)) "false" -}}
{{- if $opaque -}}
{{- fail (printf "%s.upstream.opaque is also true for %s, but opaque tokens do not name their issuer and can be sent to only one: set upstream.opaque=false for all issuers but one" $at $opaque) -}}
{{- end -}}
{{- $opaque = $at -}}
{{- end -}}
{{- end -}}
{{- if ne (default "off" $issuer.recheck) "off" -}}
{{- if ne $validate "signature" -}}
{{- fail (printf "%s.recheck requires validate=signature, because the provider already validates every token: remove one of them" $at) -}}
{{- end -}}
{{- $validate = $issuer.recheck -}}
{{- end -}}
{{- if and (eq $validate "userinfo") $upstream.signed -}}
{{- fail (printf "%s.upstream.signed requires validate=introspection, because nodes do not verify signatures on userinfo responses" $at) -}}
{{- end -}}
{{- if eq $validate "introspection" -}}
{{- $prefix := printf "AUTHMESH_ISSUERS_%d_UPSTREAM" $index -}}
{{- $secret := or $upstream.client_secret_file (has (printf "%s_CLIENT_SECRET" $prefix) $variables) (has (printf "%s_CLIENT_SECRET_FILE" $prefix) $variables) -}}
{{- $key := or $upstream.private_key_file (has (printf "%s_PRIVATE_KEY_FILE" $prefix) $variables) -}}
{{- $client := or $upstream.client_id (has (printf "%s_CLIENT_ID" $prefix) $variables) -}}
{{- $bearer := or $upstream.token_file (has (printf "%s_TOKEN_FILE" $prefix) $variables) -}}
{{- if and $bearer (or $client $secret $key) -}}
{{- fail (printf "%s.upstream has both token_file and a client: remove one of them" $at) -}}
{{- end -}}
{{- $needsClient := or $client $secret $key (not (or $bearer $upstream.endpoint (dig "preset" "admin" "" $issuer))) -}}
{{- if and $needsClient (not $client) -}}
{{- fail (printf "%s.upstream.client_id is missing: validate=introspection requires client authentication" $at) -}}
{{- end -}}
{{- if and $needsClient (not (or $secret $key)) -}}
{{- fail (printf "%s.upstream has neither client_secret_file nor private_key_file, but validate=introspection requires client authentication: add the Secret to secretFiles, and set one of the two to its path" $at) -}}
{{- end -}}
{{- if and $secret $key -}}
{{- fail (printf "%s.upstream has both a client secret and private_key_file: remove one of them" $at) -}}
{{- end -}}
{{- if and $key $upstream.endpoint (not $upstream.assertion_audience) -}}
{{- fail (printf "%s.upstream.assertion_audience is missing: with upstream.endpoint, also set the audience of the client assertion, which is usually the issuer's URL" $at) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The issuer that a preset makes. */}}
{{- define "authmesh.presetUrl" -}}
{{- $at := .at -}}
{{- $given := .preset -}}
{{- $preset := get .presets (default "" $given.name) -}}
{{- if not $preset -}}
{{- fail (printf "%s.name must be one of %s" $at (keys .presets | sortAlpha | join ", ")) -}}
{{- end -}}
{{- range $name, $value := omit $given "name" -}}
{{- if not (hasKey $preset.parameters $name) -}}
{{- fail (printf "%s.%s is not a parameter of the preset %s" $at $name $given.name) -}}
{{- end -}}
{{- end -}}
{{- $url := $preset.url -}}
{{- range $name, $parameter := $preset.parameters -}}
{{- $value := default (default "" $parameter.default) (get $given $name) -}}
{{- $begin := default "" $parameter.starts_with -}}
{{- range $other, $filled := $given -}}
{{- $begin = replace (printf "{%s}" $other) $filled $begin -}}
{{- $value = replace (printf "{%s}" $other) $filled $value -}}
{{- end -}}
{{- $isDefault := and $parameter.default (not (get $given $name)) -}}
{{- if and (not $isDefault) (or (not (regexMatch $parameter.pattern $value)) (not (hasPrefix $begin $value))) -}}
{{- fail (printf "%s.%s is missing or invalid: the preset %s needs a value such as %s" $at $name $given.name $parameter.example) -}}
{{- end -}}
{{- /* A value that is a URL has its own scheme. */ -}}
{{- if contains "://" $value -}}{{- $url = replace (printf "https://{%s}" $name) $value $url -}}{{- end -}}
{{- $url = replace (printf "{%s}" $name) $value $url -}}
{{- end -}}
{{- $url -}}
{{- end -}}

{{/* The audiences of all issuers, as a JSON list. Empty if an issuer accepts any, or if a variable sets some. Takes the values. */}}
{{- define "authmesh.acceptedAudiences" -}}
{{- $audiences := list -}}
{{- $any := false -}}
{{- range .workload.extraEnv -}}
{{- if regexMatch "^AUTHMESH_ISSUERS_[0-9]+_AUDIENCE$" (default "" .name) -}}{{- $any = true -}}{{- end -}}
{{- end -}}
{{- range .issuers -}}
{{- $own := include "authmesh.words" .audience | fromJsonArray -}}
{{- if not $own -}}{{- $any = true -}}{{- end -}}
{{- $audiences = concat $audiences $own -}}
{{- end -}}
{{- ternary list $audiences $any | toJson -}}
{{- end -}}

{{- define "authmesh.checkRoutes" -}}
{{- $values := . -}}
{{- $audiences := include "authmesh.acceptedAudiences" . | fromJsonArray -}}
{{- range $index, $route := $values.routes -}}
{{- $at := printf "routes[%d]" $index -}}
{{- if eq (default "" $route.access) "public" -}}
{{- range list "scopes" "any_scope" "sensitive" "max_age" "audience" -}}
{{- if get $route . -}}
{{- fail (printf "%s.%s has no effect on a public route, which ignores tokens: remove it, or set access=authenticated" $at .) -}}
{{- end -}}
{{- end -}}
{{- if eq (default "" $route.when_blind) "deny" -}}
{{- fail (printf "%s.when_blind has no effect on a public route, which ignores tokens: remove it, or set access=authenticated" $at) -}}
{{- end -}}
{{- end -}}
{{- if and $route.sensitive (hasPrefix "serve" (default "" $route.when_blind)) -}}
{{- fail (printf "%s.when_blind contradicts sensitive=true, which means deny: remove one of the two" $at) -}}
{{- end -}}
{{- range include "authmesh.words" $route.audience | fromJsonArray -}}
{{- if and $audiences (not (has . $audiences)) -}}
{{- fail (printf "%s.audience contains an audience that no issuer accepts, so this route would reject every token: add the audience to issuers[].audience too" $at) -}}
{{- end -}}
{{- end -}}
{{- range $before, $earlier := slice $values.routes 0 $index -}}
{{- if include "authmesh.covers" (dict "earlier" $earlier "later" $route "ignoreCase" $values.config.server.ignore_path_case) -}}
{{- fail (printf "%s can never match, because routes[%d] matches all of its requests first: move this route before that one, or remove it" $at $before) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* "true" where one route takes every request of another. */}}
{{- define "authmesh.covers" -}}
{{- $prefix := .earlier.path -}}
{{- $later := .later.path -}}
{{- if .ignoreCase -}}{{- $prefix = lower $prefix -}}{{- $later = lower $later -}}{{- end -}}
{{- $rest := trimPrefix $prefix $later -}}
{{- $path := and (hasPrefix $prefix $later) (or (not $rest) (hasSuffix "/" $prefix) (hasPrefix "/" $rest)) -}}
{{- $host := or (not .earlier.host) (eq (toJson .earlier.host) (toJson .later.host)) -}}
{{- $all := include "authmesh.methods" .earlier.methods | fromJsonArray -}}
{{- $own := include "authmesh.methods" .later.methods | fromJsonArray -}}
{{- $methods := true -}}
{{- if $all -}}
{{- $methods = not (not $own) -}}
{{- range $own -}}{{- if not (has . $all) -}}{{- $methods = false -}}{{- end -}}{{- end -}}
{{- end -}}
{{- if and $path $host $methods -}}true{{- end -}}
{{- end -}}

{{/* The methods of a route as a JSON list, which is empty where the route covers all. */}}
{{- define "authmesh.methods" -}}
{{- $methods := include "authmesh.words" . | fromJsonArray -}}
{{- range $methods -}}{{- if regexMatch "^(?i:\\*|any)$" . -}}{{- $methods = list -}}{{- end -}}{{- end -}}
{{- toJson $methods -}}
{{- end -}}

{{/* A setting that takes one text or a list of them, as a JSON list. */}}
{{- define "authmesh.words" -}}
{{- if kindIs "slice" . -}}{{- toJson . -}}{{- else if . -}}{{- list . | toJson -}}{{- else -}}[]{{- end -}}
{{- end -}}

{{/* The settings of the endpoints that an issuer needs and has to find by discovery. Empty if its url is only a name. */}}
{{- define "authmesh.discovered" -}}
{{- $keys := list -}}
{{- $isSigned := eq (default "signature" .validate) "signature" -}}
{{- if and (not .jwks_url) (or $isSigned (dig "upstream" "signed" false .) (dig "logout" "client_ids" "" .)) -}}
{{- $keys = append $keys "jwks_url" -}}
{{- end -}}
{{- if and (not (dig "upstream" "endpoint" "" .)) (or (not $isSigned) (ne (default "off" .recheck) "off")) -}}
{{- $keys = append $keys "upstream.endpoint" -}}
{{- end -}}
{{- if and (dig "sign_out" "client_id" "" .) (not (dig "sign_out" "token_file" "" .)) (not (dig "sign_out" "token_url" "" .)) -}}
{{- $keys = append $keys "sign_out.token_url" -}}
{{- end -}}
{{- join " and " $keys -}}
{{- end -}}
