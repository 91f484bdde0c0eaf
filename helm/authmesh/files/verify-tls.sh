#!/bin/sh
# Runs verify.sh over TLS. The host in AUTHMESH_URL is the certificate's name, which need not resolve to the Service.

curl() {
    # The token endpoint has another address and another CA.
    case "$*" in
        *" $AUTHMESH_URL/"*)
            set -- --connect-to "::$SERVICE_HOST:" "$@"
            [ ! -s /tls/ca.crt ] || set -- --cacert /tls/ca.crt "$@"
            ;;
    esac
    command curl "$@"
}

# shellcheck source=/dev/null
. /scripts/verify.sh
