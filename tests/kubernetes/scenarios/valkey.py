"""The chart's own Valkey Cluster, whose servers lose their data with their pods."""

from collections import Counter
from functools import partial

from harness.namespace import CommandError, wait_for
from harness.release import Release

NODE_COUNT = 2
SERVERS = [f"authmesh-valkey-{index}" for index in range(6)]
CLI = """REDISCLI_AUTH=$(cat /run/secrets/valkey/operator-password) exec valkey-cli -c --user operator --tls \
--cert /run/secrets/tls/tls.crt --key /run/secrets/tls/tls.key --cacert /run/secrets/tls/ca.crt "$@" """
# Their slots are 3300, 7365 and 15495, one in each shard.
KEYS = ("b", "c", "a")


def call(release: Release, server: str, *command: str) -> str:
    return release.namespace.kubectl("exec", server, "--", "sh", "-c", CLI, "sh", *command).strip()


def read_view(release: Release, server: str) -> list[list[str]]:
    """Returns the fields of CLUSTER NODES: ID, address, flags, primary, ping, pong, epoch, link and slots."""
    return [line.split() for line in call(release, server, "cluster", "nodes").splitlines()]


def find_shards(release: Release) -> list[tuple[str, str]]:
    """Returns the pods of each primary and its replica."""
    own_rows = {server: next(row for row in read_view(release, server) if "myself" in row[2]) for server in SERVERS}
    servers_by_id = {row[0]: server for server, row in own_rows.items()}
    return [(servers_by_id[row[3]], server) for server, row in own_rows.items() if row[3] != "-"]


def is_complete(release: Release, server: str) -> bool:
    """Whether the server sees three primaries with one replica each, and no other server."""
    try:
        view = read_view(release, server)
    except CommandError:
        return False
    replica_counts = Counter(fields[3] for fields in view if fields[3] != "-")
    is_connected = [fields[7] for fields in view] == ["connected"] * len(SERVERS)
    return is_connected and list(replica_counts.values()) == [1, 1, 1]


def has_data(release: Release, server: str) -> bool:
    return "master_link_status:down" not in call(release, server, "info", "replication")


def wait_for_cluster(release: Release) -> None:
    release.namespace.wait_for_rollout("statefulset/authmesh-valkey")
    for server in SERVERS:
        wait_for(f"{server} sees the complete cluster", partial(is_complete, release, server))
        # The status of a pod lags behind the server's role.
        wait_for(f"{server} has its data", partial(has_data, release, server))
    wait_for("all slots are served", lambda: "cluster_slots_ok:16384" in call(release, SERVERS[0], "cluster", "info"))


def install_with_keys(release: Release) -> None:
    """The nodes would restore their own data, so only these keys show whether Valkey has lost any."""
    release.values["valkey"] = {"enabled": True}
    release.values["workload"]["replicas"] = NODE_COUNT
    release.install()
    wait_for_cluster(release)
    for key in KEYS:
        assert call(release, SERVERS[0], "set", key, "kept") == "OK"
    release.revoke("bob", NODE_COUNT)


def count_keys(release: Release) -> int:
    return [call(release, SERVERS[0], "get", key) for key in KEYS].count("kept")


def valkey_rolling_update(release: Release) -> None:
    """A rolling update replaces all six servers, and loses no data."""
    install_with_keys(release)
    release.upgrade("valkey.maxmemory=100mb")
    release.namespace.wait_for_rollout("statefulset/authmesh-valkey")
    assert "cluster_state:ok" in call(release, SERVERS[0], "cluster", "info"), "the update destroyed the cluster"
    wait_for_cluster(release)
    assert count_keys(release) == len(KEYS), "the update lost data"
    release.check(NODE_COUNT)


def valkey_lost_servers(release: Release) -> None:
    """The cluster recovers from the loss of all primaries, of one whole shard, and of all servers."""
    install_with_keys(release)

    def delete(servers: list[str]) -> None:
        release.namespace.delete_pods(*servers)
        wait_for_cluster(release)

    delete([primary for primary, _ in find_shards(release)])
    assert count_keys(release) == len(KEYS)

    delete(list(find_shards(release)[0]))
    assert count_keys(release) == len(KEYS) - 1

    delete(SERVERS)
    assert count_keys(release) == 0
    release.revoke("carol", NODE_COUNT)
    release.check(NODE_COUNT)
