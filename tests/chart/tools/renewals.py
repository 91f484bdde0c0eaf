"""Upgrades a release with the chart's own Valkey over the years.

Reads one JSON object from standard input: `helm3`, `chart`, `values`. Prints a list with an object for each upgrade: `what`, `trusted` (the number
of authorities that servers and nodes trust), `renewed` (whether the servers get another certificate), `valid` (whether those that trust the former
authorities trust the new certificate), `notes`.
"""

import base64
import copy
import datetime
import json
import sys

import yaml
from cryptography import x509

import cluster

RELEASE, NAMESPACE = "orders", "prod"
NAME = "orders-authmesh-valkey"
ISSUED = "authmesh-issued"


def certificates(secret, key):
    return x509.load_pem_x509_certificates(base64.b64decode(secret["data"][key]))


def is_signed(certificate, authorities):
    for authority in authorities:
        try:
            certificate.verify_directly_issued_by(authority)
            return True
        except Exception:
            """Another one may have signed it."""
    return False


def aged(secret, days):
    """The same secret as it is after so many days."""
    secret = copy.deepcopy(secret)
    now = datetime.datetime.now(datetime.timezone.utc)
    there = secret["metadata"].setdefault("creationTimestamp", now.strftime("%Y-%m-%dT%H:%M:%SZ"))
    created = datetime.datetime.fromisoformat(there) - datetime.timedelta(days=days)
    secret["metadata"]["creationTimestamp"] = created.strftime("%Y-%m-%dT%H:%M:%SZ")
    notes = secret["metadata"].get("annotations", {})
    if ISSUED in notes:
        notes[ISSUED] = str(int(notes[ISSUED]) - days * 86400)
    return secret


def main():
    order = json.load(sys.stdin)
    report = []

    def upgrade(what, there):
        done, error = cluster.install(order["helm3"], order["chart"], RELEASE, NAMESPACE, order["values"], copy.deepcopy(list(there.values())))
        if error:
            raise RuntimeError(error)
        # A hook replaces each secret that has to change.
        hooks = {hook["name"]: yaml.safe_load(hook["manifest"]) for hook in done["hooks"]}
        new = {name: hooks.get(name) or there[name] for name in (f"{NAME}-ca", f"{NAME}-tls")}
        servers, former = new[f"{NAME}-tls"], there.get(f"{NAME}-tls", new[f"{NAME}-tls"])
        [certificate] = certificates(servers, "tls.crt")
        report.append({
            "what": what,
            "trusted": len(certificates(servers, "ca.crt")),
            "renewed": certificate != certificates(former, "tls.crt")[0],
            "valid": is_signed(certificate, certificates(former, "ca.crt")),
            "notes": done["info"]["notes"],
        })
        return new

    def later(objects, days):
        return {name: aged(secret, days) for name, secret in objects.items()}

    first = upgrade("installed", {})
    upgrade("after 300 days", later(first, 300))
    upgrade("after 400 days", later(first, 400))
    # Older charts had neither a secret of the authority nor the annotation.
    servers = aged(first[f"{NAME}-tls"], 400)
    del servers["metadata"]["annotations"]
    second = upgrade("of an older chart", {f"{NAME}-tls": servers})
    upgrade("at once again", later(second, 0))
    upgrade("a day later", later(second, 1))
    print(json.dumps(report))


if __name__ == "__main__":
    main()
