{{/* Checks the issuers whose tokens an application signs itself, as a node does. Takes the values. */}}
{{- define "authmesh.checkOwnTokens" -}}
{{- $values := . -}}
{{- $withoutIss := "" -}}
{{- range $index, $issuer := .issuers -}}
{{- $at := printf "issuers[%d]" $index -}}
{{- $own := default dict $issuer.own -}}
{{- $hasSecret := or $own.secret_files (include "authmesh.hasSecretVariable" (dict "values" $values "index" $index)) -}}
{{- $algorithms := include "authmesh.words" $issuer.algorithms | fromJsonArray -}}
{{- range $algorithms -}}
{{- if and (hasPrefix "HS" .) (not $hasSecret) -}}
{{- fail (printf "%s.algorithms has a symmetric algorithm (HS*), which needs the application's secret in own.secret_files. For a provider, use RS256, ES256 or EdDSA" $at) -}}
{{- else if and $hasSecret (not (hasPrefix "HS" .)) -}}
{{- fail (printf "%s.algorithms needs a public key, but the issuer has a secret: use HS256, HS384 or HS512" $at) -}}
{{- end -}}
{{- end -}}
{{- if include "authmesh.signsOwnTokens" (dict "values" $values "index" $index) -}}
{{- if ne (len (compact (list $hasSecret $own.public_key_files $issuer.jwks_url))) 1 -}}
{{- fail (printf "%s.own needs exactly one kind of key: own.secret_files, own.public_key_files or jwks_url" $at) -}}
{{- end -}}
{{- if or $issuer.preset (ne (default "signature" $issuer.validate) "signature") (ne (default "off" $issuer.recheck) "off") (and $hasSecret (dig "logout" "client_ids" "" $issuer)) -}}
{{- fail (printf "%s.own is for an application that signs its own tokens: remove preset, validate, recheck and logout, which are for an identity provider" $at) -}}
{{- end -}}
{{- if and (not $issuer.claim_rules) (or $own.refresh_rules (not $own.signs_only_access_tokens)) -}}
{{- fail (printf "%s.claim_rules is missing, so a refresh or password reset token could pass as an access token: add rules that only access tokens meet. If the key signs no other tokens, set own.signs_only_access_tokens=true" $at) -}}
{{- end -}}
{{- if has "iss" (include "authmesh.words" $own.omits | fromJsonArray) -}}
{{- if $withoutIss -}}
{{- fail (printf "%s.own.omits has iss, and so has %s: a token without iss could belong to either" $at $withoutIss) -}}
{{- end -}}
{{- $withoutIss = $at -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* "true" if the issuer has the section `own`. Its url is then only a name. Takes (dict "values" VALUES "index" NUMBER). */}}
{{- define "authmesh.signsOwnTokens" -}}
{{- $own := default dict (index .values.issuers .index).own -}}
{{- if or $own.secret_files $own.public_key_files $own.omits $own.refresh_rules (kindIs "bool" $own.signs_only_access_tokens) (include "authmesh.hasSecretVariable" .) -}}true{{- end -}}
{{- end -}}

{{- define "authmesh.hasSecretVariable" -}}
{{- $name := printf "AUTHMESH_ISSUERS_%d_OWN_SECRET" .index -}}
{{- range .values.workload.extraEnv -}}{{- if eq (default "" .name) $name -}}true{{- end -}}{{- end -}}
{{- end -}}
