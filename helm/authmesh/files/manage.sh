#!/bin/sh
# Keeps the servers in $PEERS in one cluster with $PRIMARIES primaries. Each round collects every server's view of the cluster,
# and runs the commands that plan.awk derives from these views.
# One manager does this for all servers, because servers with different views would choose conflicting repairs.
set -u
CONFIG=${CONFIG:-/etc/valkey}
SECRETS=${SECRETS:-/run/secrets}
CLI=${CLI:-valkey-cli}
PAUSE=${PAUSE:-5}

# call ADDRESS PORT COMMAND...
call() {
    address=$1 port=$2
    shift 2
    REDISCLI_AUTH=$(cat "$SECRETS/valkey/operator-password") timeout 10 "$CLI" --user operator --no-auth-warning --tls \
        --cert "$SECRETS/tls/tls.crt" --key "$SECRETS/tls/tls.key" --cacert "$SECRETS/tls/ca.crt" \
        -h "$address" -p "$port" "$@" < /dev/null
}

collect_views() {
    for peer in $PEERS; do
        # CLUSTER MEET takes an address, not a name.
        address=$(getent hosts "${peer%:*}" | awk 'NR == 1 { print $1 }')
        echo "server $address ${peer##*:}"
        [ -z "$address" ] || call "$address" "${peer##*:}" cluster nodes 2> /dev/null | tr -d '\r'
    done
}

# The first process of a container ignores signals that it does not handle.
trap exit TERM
while true; do
    commands=$(collect_views | awk -v wanted_primaries="$PRIMARIES" -f "$CONFIG/plan.awk")
    if [ -z "$commands" ]; then
        sleep "$PAUSE"
        continue
    fi
    echo "$commands" | while read -r command; do
        # shellcheck disable=SC2086 # Each word is an argument.
        echo "$command: $(call $command 2>&1)"
    done
    # The servers tell each other about the changes.
    sleep 1
done
