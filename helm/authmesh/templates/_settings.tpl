{{/*
Refuses settings that a node would refuse at its start, in the words of the program. files/settings.json says what each setting takes; it
is made from `authmesh config settings`.
*/}}

{{- define "authmesh.checkSettings" -}}
{{- $program := .Files.Get "files/settings.json" | fromJson -}}
{{- $rules := $program.settings -}}
{{- $folders := list "/run/secrets/authmesh" -}}
{{- range .Values.secretFiles -}}{{- $folders = append $folders (printf "/run/secrets/%s" .name) -}}{{- end -}}
{{- range .Values.workload.extraVolumeMounts -}}{{- $folders = append $folders (trimSuffix "/" .mountPath) -}}{{- end -}}
{{- /* Annotations may have something else bring files into the pod, as an injector of Vault does. */ -}}
{{- if .Values.workload.podAnnotations -}}{{- $folders = append $folders "/run/secrets" -}}{{- end -}}
{{- range $section, $table := .Values.config -}}
{{- include "authmesh.checkTable" (dict "at" (printf "config.%s" $section) "path" $section "table" $table "rules" $rules "folders" $folders) -}}
{{- end -}}
{{- range $group := list "issuers" "routes" -}}
{{- range $index, $table := index $.Values $group -}}
{{- /* An application may put any string into `iss`. */ -}}
{{- if and (eq $group "issuers") (include "authmesh.signsOwnTokens" (dict "values" $.Values "index" $index)) -}}{{- $table = omit $table "url" -}}{{- end -}}
{{- include "authmesh.checkTable" (dict "at" (printf "%s[%d]" $group $index) "path" (printf "%s[]" $group) "table" $table "rules" $rules "folders" $folders) -}}
{{- end -}}
{{- end -}}
{{- /* Values of the chart that become settings. */ -}}
{{- range include "authmesh.redisUrls" . | fromJsonArray -}}
{{- include "authmesh.checkValue" (dict "at" "redis.url" "rule" (get $rules "redis.url") "value" .) -}}
{{- end -}}
{{- with .Values.redis.username -}}
{{- include "authmesh.checkValue" (dict "at" "redis.username" "rule" (get $rules "redis.username") "value" .) -}}
{{- end -}}
{{- range $key := list "primary" "username" -}}
{{- with get $.Values.redis.sentinel $key -}}
{{- include "authmesh.checkValue" (dict "at" (print "redis.sentinel." $key) "rule" (get $rules (print "redis.sentinel_" $key)) "value" .) -}}
{{- end -}}
{{- end -}}
{{- range $index, $seed := .Values.gossip.extraSeeds -}}
{{- include "authmesh.checkValue" (dict "at" (printf "gossip.extraSeeds[%d]" $index) "rule" (get $rules "gossip.seeds") "value" $seed) -}}
{{- end -}}
{{- include "authmesh.checkVariables" (dict "program" $program "variables" .Values.workload.extraEnv) -}}
{{- include "authmesh.checkOrder" (dict "program" $program "values" .Values) -}}
{{- include "authmesh.checkHeaders" (dict "program" $program "headers" .Values.config.server.headers) -}}
{{- include "authmesh.checkTokens" .Values -}}
{{- include "authmesh.checkAudit" .Values -}}
{{- include "authmesh.checkIssuers" (dict "program" $program "values" .Values) -}}
{{- include "authmesh.checkOwnTokens" .Values -}}
{{- include "authmesh.checkRoutes" .Values -}}
{{- include "authmesh.checkServices" (dict "root" . "rules" $rules) -}}
{{- end -}}

{{/* Checks each value of a table and of the tables in it. */}}
{{- define "authmesh.checkTable" -}}
{{- $all := . -}}
{{- range $key, $value := .table -}}
{{- $at := printf "%s.%s" $all.at $key -}}
{{- $path := printf "%s.%s" $all.path $key -}}
{{- $rule := get $all.rules $path -}}
{{- if and $value (hasSuffix "_files" $key) -}}
{{- range include "authmesh.words" $value | fromJsonArray -}}
{{- include "authmesh.checkValue" (dict "at" $at "rule" (dict "type" "file") "value" . "folders" $all.folders) -}}
{{- end -}}
{{- end -}}
{{- if kindIs "map" $value -}}
{{- include "authmesh.checkTable" (dict "at" $at "path" $path "table" $value "rules" $all.rules "folders" $all.folders) -}}
{{- else if kindIs "slice" $value -}}
{{- range $index, $item := $value -}}
{{- include "authmesh.checkValue" (dict "at" (printf "%s[%d]" $at $index) "rule" $rule "value" $item) -}}
{{- end -}}
{{- else if kindIs "string" $value -}}
{{- if and (eq (toString (get (default dict $rule) "spaced")) "false") (regexMatch "[^\\s,;][\\s,;]+[^\\s,;]" $value) -}}
{{- fail (printf "%s contains several values in one string: use a list" $at) -}}
{{- end -}}
{{- include "authmesh.checkValue" (dict "at" $at "rule" $rule "value" $value "folders" $all.folders) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Checks one text. Anything else the schema has checked. No message repeats the value: it might be a secret in the wrong place. */}}
{{- define "authmesh.checkValue" -}}
{{- $at := .at -}}
{{- $rule := .rule -}}
{{- $value := .value -}}
{{- $type := get (default dict $rule) "type" -}}
{{- if has $type (list "text" "texts") -}}
{{- if gt (len $value) (int $rule.max_bytes) -}}
{{- fail (printf "%s is longer than %d bytes" $at (int $rule.max_bytes)) -}}
{{- end -}}
{{- range $rule.checks -}}
{{- if ne (regexMatch .pattern $value) .must -}}
{{- fail (printf "%s %s" $at .why) -}}
{{- end -}}
{{- end -}}
{{- else if has $type (list "duration" "size") -}}
{{- include "authmesh.checkAmount" (dict "at" $at "rule" $rule "value" $value) -}}
{{- else if eq $type "when_blind" -}}
{{- if not (has $value (list "deny" "serve")) -}}
{{- $limit := ternary (trimPrefix "serve " $value) "" (hasPrefix "serve " $value) -}}
{{- include "authmesh.checkAmount" (dict "at" $at "rule" $rule "value" $limit) -}}
{{- end -}}
{{- else if eq $type "address" -}}
{{- if not (regexMatch "^(off)?$|^([0-9]{1,3}(\\.[0-9]{1,3}){3}|\\[[0-9a-fA-F:.]+\\]|(?i:localhost))?:[0-9]{1,5}$" $value) -}}
{{- fail (printf "%s must be an address with a port, such as 0.0.0.0:8450" $at) -}}
{{- end -}}
{{- else if eq $type "file" -}}
{{- /* What the image brings is not known here. */ -}}
{{- $there := and (hasPrefix "/" $value) (not (hasPrefix "/run/secrets/" $value)) -}}
{{- range .folders -}}{{- if hasPrefix (printf "%s/" .) $value -}}{{- $there = true -}}{{- end -}}{{- end -}}
{{- if not $there -}}
{{- fail (printf "%s names a file that is not in a mounted volume: add its Secret to secretFiles, and use the path /run/secrets/NAME/KEY" $at) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "authmesh.checkAmount" -}}
{{- $amount := include "authmesh.amount" .value -}}
{{- if or (not $amount) (lt (float64 $amount) (float64 .rule.min)) (gt (float64 $amount) (float64 .rule.max)) -}}
{{- fail (printf "%s must be %s" .at .rule.takes) -}}
{{- end -}}
{{- end -}}

{{/* A duration in milliseconds, a size in bytes, a number as it is; nothing where the text is none of them. */}}
{{- define "authmesh.amount" -}}
{{- /* The units descend, and only the last can have a fraction. */ -}}
{{- $seconds := "[0-9]+\\.[0-9]{1,3}s|([0-9]+s ?)?([0-9]+ms)?" -}}
{{- $duration := printf "([0-9]+d ?)?(%[1]sh|([0-9]+h ?)?(%[1]sm|([0-9]+m ?)?(%[2]s)))" "[0-9]+\\.[0-9]{1,2}" $seconds -}}
{{- if and . (le (len .) 20) (regexMatch (printf "^(%s|[0-9]+|[0-9]+(\\.[0-9]+)? ?([KMG]i|[kKMG])?B)$" $duration) .) -}}
{{- $units := dict "" 1 "ms" 1 "s" 1000 "m" 60000 "h" 3600000 "d" 86400000 "B" 1 "KiB" 1024 "MiB" 1048576 "GiB" 1073741824 "kB" 1000 "KB" 1000 "MB" 1000000 "GB" 1000000000 -}}
{{- $sum := 0.0 -}}
{{- range regexFindAll "[0-9.]+[a-zA-Z]*" (nospace .) -1 -}}
{{- $sum = addf $sum (mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[a-zA-Z]*$" .))) -}}
{{- end -}}
{{- printf "%.0f" (floor $sum) -}}
{{- end -}}
{{- end -}}

{{/* AUTHMESH_ variables override the configuration. A node does not start with an unknown variable. */}}
{{- define "authmesh.checkVariables" -}}
{{- $known := .program.other_variables -}}
{{- range .program.settings -}}{{- $known = append $known .variable -}}{{- end -}}
{{- range $index, $variable := .variables -}}
{{- $name := regexReplaceAll "^(AUTHMESH_(ISSUERS|ROUTES))_[0-9]+_" (default "" $variable.name) "${1}_0_" -}}
{{- if and (hasPrefix "AUTHMESH_" $name) (not (has $name $known)) -}}
{{- fail (printf "workload.extraEnv[%d].name is not an authmesh variable: `authmesh config default` lists the valid names" $index) -}}
{{- end -}}
{{- end -}}
{{- end -}}
