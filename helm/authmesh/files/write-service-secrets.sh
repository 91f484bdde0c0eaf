#!/bin/sh
# Writes the Secret of each service. Each line of $SERVICES has a service's name, its namespace and the name of its Secret.
set -eu
ACCOUNT=/run/secrets/account

# The token and the secrets are passed in files and pipes, so that no process list shows them.
printf 'Authorization: Bearer %s' "$(cat "$ACCOUNT/token")" > /tmp/authorization

# call PATH OPTION...: calls the API server, and saves the response. A successful response may contain a secret.
call() {
    path=$1
    shift
    status=$(curl --silent --show-error --max-time 30 --cacert "$ACCOUNT/ca.crt" --header @/tmp/authorization \
        --output /tmp/response --write-out '%{http_code}' "$@" "https://kubernetes.default.svc$path")
    case $status in
        200 | 201) ;;
        *) echo "the request for $path failed: $(cat /tmp/response)" && exit 1 ;;
    esac
}

encode() { printf '%s' "$1" | base64 | tr -d '\n'; }

printf '%s' "$SERVICES" | while read -r service namespace name; do
    # The Role of the same name owns the Secret, so Kubernetes deletes the Secret when the service leaves the release.
    call "/apis/rbac.authorization.k8s.io/v1/namespaces/$namespace/roles/$name?pretty=true"
    uid=$(sed -n 's/^    "uid": "\([^"]*\)".*/\1/p' /tmp/response)
    owner="{\"apiVersion\":\"rbac.authorization.k8s.io/v1\",\"kind\":\"Role\",\"name\":\"$name\",\"uid\":\"$uid\"}"
    metadata="{\"name\":\"$name\",\"labels\":$LABELS,\"ownerReferences\":[$owner]}"
    secret=$(cat "/tmp/$service.secret")
    data=$(printf '{"AUTHMESH_URL":"%s","AUTHMESH_CLIENT":"%s","AUTHMESH_SECRET":"%s"}' \
        "$(encode "$URL")" "$(encode "$service")" "$(encode "$secret")")
    printf '{"apiVersion":"v1","kind":"Secret","metadata":%s,"data":%s}' "$metadata" "$data" |
        call "/api/v1/namespaces/$namespace/secrets/$name?fieldManager=authmesh&force=true" \
            --request PATCH --header 'Content-Type: application/apply-patch+yaml' --data-binary @-
    echo "wrote the Secret $namespace/$name"
done
