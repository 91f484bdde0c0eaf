# The alerts. prometheusrule.yaml renders this file as a template; quoted text inside double braces is passed on to Prometheus.
# Each alert has a runbook section in docs/run/monitoring.md and test cases in alerts_test.yaml.

- alert: AuthmeshAllNodesDown
  severity: critical
  for: 2m
  expr: absent(up{ {{- .selector -}} } == 1)
  summary: No authmesh node is reachable
  description: >-
    Prometheus cannot scrape any node. Either all nodes are down and your proxies cannot verify tokens, or Prometheus has not
    discovered the nodes.

- alert: AuthmeshNodeDown
  severity: critical
  for: 2m
  expr: up{ {{- .selector -}} } == 0
  summary: "{{ "{{ $labels.pod }}" }} is unreachable"
  description: >-
    Prometheus cannot scrape this node. If the node is down, the other nodes handle its requests.

- alert: AuthmeshNodeBlind
  severity: critical
  for: 30s
  expr: authmesh_blind_seconds{ {{- .selector -}} } > {{ .t.blindSeconds }}
  summary: "{{ "{{ $labels.node }}" }} is blind and may have missed revocations"
  description: >-
    For {{ "{{ $value }}" }} s, the node has been unable to prove that it has every revocation. Sensitive routes return 503. Other
    routes are served for as long as when_blind allows.

- alert: AuthmeshRevocationsMissing
  severity: critical
  for: 30s
  expr: authmesh_revocations_loaded{ {{- .selector -}} } == 0
  summary: "{{ "{{ $labels.node }}" }} has not loaded the revocations"
  description: >-
    The node has not loaded the cluster's revocations since it started. It returns 503 if Redis rejects its connection or if it has
    evidence that revocations exist. Otherwise it serves ordinary routes and may accept revoked tokens.

- alert: AuthmeshCommitsFail
  severity: critical
  for: 30s
  expr: authmesh_commit_failing_seconds{ {{- .selector -}} } > 0
  summary: "Redis rejects the revocations of {{ "{{ $labels.node }}" }}"
  description: >-
    Redis responds, but the node's commits have been failing for {{ "{{ $value }}" }} s. Other nodes may accept tokens that were revoked
    on this node.

# A service that was scaled to zero has sent a closing report last. The ranges keep the times of nodes that have restarted.
- alert: AuthmeshServiceCutOff
  severity: critical
  for: 2m
  expr: >-
    sum by (follower) (authmesh_follower_workers{ {{- .selector -}} , state="blind"}) > 0
    or (
    sum by (follower) (authmesh_follower_workers{ {{- .selector -}} }) == 0
    and (max by (follower) (max_over_time(authmesh_follower_last_report_seconds{ {{- .selector -}} , kind="running"}[1d])) > time() - 86400)
    > max by (follower) (max_over_time(authmesh_follower_last_report_seconds{ {{- .selector -}} , kind="closing"}[1d]))
    )
  summary: "The service {{ "{{ $labels.follower }}" }} is cut off from the revocations"
  description: >-
    Some workers of the service are blind, or all have stopped reporting without closing. The service may accept revoked tokens, and
    returns 503 for new tokens if it reaches no node.

- alert: AuthmeshProblem
  severity: warning
  for: 5m
  expr: max by (kind) (authmesh_problems{ {{- .selector -}} }) > 0
  summary: "A node has the problem {{ "{{ $labels.kind }}" }}"
  description: >-
    Run `authmesh status` on a node that has the problem. The command shows the cause and the remedy.

- alert: AuthmeshRedisAway
  severity: warning
  for: 2m
  expr: authmesh_gossip_lease_by_redis{ {{- .selector -}} } == 0 and on (node) authmesh_gossip_lease_by_gossip{ {{- .selector -}} } == 1 and on (node) authmesh_gossip_redis_proof_age_seconds{ {{- .selector -}} } >= 0
  summary: "{{ "{{ $labels.node }}" }} relies on gossip because Redis is unavailable"
  description: >-
    Redis is partly or fully unavailable. Gossip keeps the nodes up to date with all revocations for at most 1 hour.

- alert: AuthmeshRedisAwayTooLong
  severity: critical
  expr: authmesh_gossip_redis_proof_age_seconds{ {{- .selector -}} } > 2400
  summary: "{{ "{{ $labels.node }}" }} will become blind in less than 20 minutes"
  description: >-
    Redis has been unavailable for {{ "{{ $value | humanizeDuration }}" }}. After 1 hour, gossip alone cannot prove that a node has
    every revocation, and sensitive routes return 503.

- alert: AuthmeshGossipSyncFails
  severity: warning
  for: 2m
  expr: max by (node) (authmesh_problems{ {{- .selector -}} , kind="gossip_sync_failing"}) > 0
  summary: "Gossip on {{ "{{ $labels.node }}" }} could not cover an outage of Redis"
  description: >-
    The node reaches a member over UDP, but cannot sync with it. A firewall or a service mesh probably blocks gossip's TCP. The node
    becomes blind as soon as Redis is unavailable.

- alert: AuthmeshJoinerWaits
  severity: warning
  for: 5m
  expr: authmesh_gossip_waits_for{ {{- .selector -}} } > 0
  summary: "{{ "{{ $labels.node }}" }} is waiting for {{ "{{ $value }}" }} nodes to acknowledge it"
  description: >-
    A joining node is blind (it cannot prove that it has every revocation) until all other nodes acknowledge it. The missing nodes may
    have crashed.

- alert: AuthmeshChannelSuspect
  severity: warning
  for: 5m
  expr: sum by (node) (increase(authmesh_channel_events_total{ {{- .selector -}} , event="suspect"}[10m])) > {{ .t.suspectsPer10m }}
  summary: "{{ "{{ $labels.node }}" }} keeps missing Redis pub/sub messages"
  description: >-
    The node repaired {{ "{{ $value | humanize }}" }} gaps in 10 minutes. Messages are being dropped between Redis and this node.

- alert: AuthmeshLogLostWrites
  severity: warning
  expr: sum by (node) (increase(authmesh_channel_events_total{ {{- .selector -}} , event="lost_writes"}[15m])) > 0
  summary: Redis lost acknowledged writes
  description: >-
    A Redis failover or restart lost writes. The nodes detected the loss and wrote the revocations again.

- alert: AuthmeshStatementLost
  severity: critical
  expr: sum by (node) (increase(authmesh_statements_total{ {{- .selector -}} , direction="lost"}[15m])) > 0
  summary: A revocation or cache invalidation was lost
  description: >-
    A node crashed before it could pass the update to another node. Cached values are still safe to use. Repeat any revocation whose
    receipt was unconfirmed.

- alert: AuthmeshForgedValues
  severity: critical
  expr: sum by (node) (increase(authmesh_unopened_total{ {{- .selector -}} }[10m])) > 0
  summary: "{{ "{{ $labels.node }}" }} found values in Redis that it cannot decrypt"
  description: >-
    Either another client is writing to authmesh's Redis keys, or the nodes have different key rings. An unreadable cache entry counts
    as a miss. An unreadable revocation makes the node blind, so sensitive routes return 503.

- alert: AuthmeshForeignDatagrams
  severity: warning
  for: 5m
  expr: sum by (node) (increase(authmesh_gossip_datagrams_total{ {{- .selector -}} , result=~"unopened|replayed"}[10m])) > 10
  summary: "{{ "{{ $labels.node }}" }} is receiving invalid gossip packets"
  description: >-
    The node dropped {{ "{{ $value | humanize }}" }} packets in 10 minutes because they could not be decrypted or were replays.

- alert: AuthmeshInconsistency
  severity: critical
  expr: sum by (node, kind) (increase(authmesh_inconsistencies_total{ {{- .selector -}} }[1h])) > 0
  summary: "The consistency check found an inconsistency ({{ "{{ $labels.kind }}" }})"
  description: >-
    A node's state conflicts with its own revocations, with Redis or with another node. For example, the node may have cached a
    revoked token as valid.

- alert: AuthmeshUpstreamDown
  severity: warning
  for: 1m
  expr: max by (issuer) (authmesh_keys_circuit_open{ {{- .selector -}} }) == 1 or max by (issuer) (authmesh_upstream_open{ {{- .selector -}} }) == 1
  summary: "Requests to {{ "{{ $labels.issuer }}" }} are failing"
  description: >-
    The circuit breaker for this provider is open, so nodes send only probe requests. Nodes keep using cached signing keys and
    introspection responses until those expire.

- alert: AuthmeshRechecksFail
  severity: warning
  for: 10m
  expr: >-
    sum(rate(authmesh_rechecks_total{ {{- .selector -}} , result="failed"}[2m]))
    > sum(rate(authmesh_rechecks_total{ {{- .selector -}} , result="active"}[2m]))
    or max(authmesh_problems{ {{- .selector -}} , kind="rechecks_failing"}) > 0
  summary: "Rechecks have failed for ten minutes"
  description: >-
    The rechecks of an issuer fail, so signatures decide. Users who are disabled at the provider keep their access, and sensitive routes
    return 503.

- alert: AuthmeshKeysTrustEnding
  severity: critical
  for: 5m
  expr: authmesh_keys_trusted_seconds{ {{- .selector -}} } < 6 * 3600 and authmesh_keys_generation{ {{- .selector -}} } > 0
  summary: "Trust in the signing keys of {{ "{{ $labels.issuer }}" }} ends in {{ "{{ $value | humanizeDuration }}" }}"
  description: >-
    The JWKS has not been refreshed, probably because the provider is unavailable. When the cached keys reach max_trust_age, requests
    with this issuer's tokens get 503.

- alert: AuthmeshIdpBudgetExhausted
  severity: warning
  for: 5m
  expr: >-
    sum by (node) (increase(authmesh_keys_fetches_total{ {{- .selector -}} , result="refused"}[10m])) > 0
    or sum by (node) (increase(authmesh_upstream_calls_total{ {{- .selector -}} , result="not_asked"}[10m])) > 10
    or sum by (node) (increase(authmesh_issuers_total{ {{- .selector -}} , event="refused"}[10m])) > 0
  summary: "{{ "{{ $labels.node }}" }} has reached its limit on requests to providers"
  description: >-
    Unknown key IDs, unknown issuers or unknown opaque tokens are triggering more requests than the limits allow. Cached tokens are
    not affected.

- alert: AuthmeshCouldNotAsk
  severity: critical
  for: 2m
  expr: >-
    sum(rate(authmesh_verify_answers_total{ {{- .selector -}} , outcome=~"could_not_ask|blind_denied"}[5m]))
    / sum(rate(authmesh_verify_answers_total{ {{- .selector -}} }[5m])
    or rate(authmesh_follower_checks_total{ {{- .selector -}} , outcome="hit"}[5m])) > {{ .t.couldNotAskRatio }}
  summary: "{{ "{{ $value | humanizePercentage }}" }} of requests get 503"
  description: >-
    Nodes cannot verify these tokens. Either a provider is unavailable, or a node is blind (it cannot prove that it has every
    revocation) and the route does not allow that.

- alert: AuthmeshMissRateHigh
  severity: warning
  for: 15m
  expr: >-
    sum(rate(authmesh_verify_answers_total{ {{- .selector -}} , level="source"}[10m]))
    / sum(rate(authmesh_verify_answers_total{ {{- .selector -}} , level=~".+"}[10m])
    or rate(authmesh_follower_checks_total{ {{- .selector -}} , outcome="hit"}[10m])) > {{ .t.missRatio }}
    and sum(rate(authmesh_verify_answers_total{ {{- .selector -}} , level=~".+"}[10m])
    or rate(authmesh_follower_checks_total{ {{- .selector -}} , outcome="hit"}[10m])) > 1
  summary: "{{ "{{ $value | humanizePercentage }}" }} of accepted tokens missed the cache"
  description: >-
    Each miss costs a signature check or a call to the provider. The L1 cache may be too small, tokens may be very short-lived, or
    proxies may spread each user over too many nodes.

- alert: AuthmeshMemoryFull
  severity: warning
  for: 15m
  expr: >-
    sum by (node) (rate(authmesh_verify_answers_total{ {{- .selector -}} , level="source"}[10m]))
    / sum by (node) (rate(authmesh_verify_answers_total{ {{- .selector -}} , level=~".+"}[10m])
    or rate(authmesh_follower_checks_total{ {{- .selector -}} , outcome="hit"}[10m])) > {{ .t.missRatio }}
    and on (node) authmesh_l1_size_bytes{ {{- .selector -}} } / authmesh_l1_limit_bytes{ {{- .selector -}} } > 0.9
  summary: "The L1 cache of {{ "{{ $labels.node }}" }} is too small"
  description: >-
    The L1 cache is more than 90% full, and {{ "{{ $value | humanizePercentage }}" }} of accepted tokens missed the cache.

- alert: AuthmeshMarksNearCap
  severity: critical
  for: 5m
  expr: authmesh_marks{ {{- .selector -}} } > {{ .t.marks }}
  summary: "{{ "{{ $labels.node }}" }} holds {{ "{{ $value | humanize }}" }} revocations"
  description: >-
    The limit is 1,000,000 revocations. At the limit, new revocations fail. A client is probably revoking tokens one by one instead of
    by subject or session.

- alert: AuthmeshClocksDiffer
  severity: warning
  for: 2m
  expr: abs(authmesh_clock_offset_seconds{ {{- .selector -}} }) >= 5
  summary: "The clock of {{ "{{ $labels.node }}" }} is off by {{ "{{ $value }}" }} s"
  description: >-
    The node's clock differs from the Redis clock. If the difference exceeds the leeway (30 s by default), the node may accept expired
    tokens or reject valid tokens.

- alert: AuthmeshSnapshotFails
  severity: warning
  expr: sum by (node) (increase(authmesh_snapshot_failures_total{ {{- .selector -}} }[15m])) > 0
  summary: "{{ "{{ $labels.node }}" }} cannot write its revocation snapshot"
  description: >-
    The volume is probably full or read-only. No revocation is lost as long as Redis or another node is running.

- alert: AuthmeshLinesDropped
  severity: warning
  expr: sum by (node, kind) (increase(authmesh_lines_dropped_total{ {{- .selector -}} }[15m])) > 0
  summary: "{{ "{{ $labels.node }}" }} dropped log or audit lines ({{ "{{ $labels.kind }}" }})"
  description: >-
    The log reader or the collector is down or too slow, or a disk is full. Requests are not affected. If the kind is audit, the audit
    trail has gaps.

- alert: AuthmeshLogoutsFail
  severity: warning
  for: 5m
  expr: sum by (node) (increase(authmesh_logouts_total{ {{- .selector -}} , outcome=~"failed|unconfirmed"}[10m])) > 0
  summary: Back-channel logouts are failing
  description: >-
    The node could not apply or confirm some logouts, and its response asked the provider to retry. An unconfirmed logout is in effect
    on the node that received it.
