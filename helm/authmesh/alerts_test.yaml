# Tests that each alert fires when it should, and only then. To run them with `promtool test rules`, render the rules with
# ci/redis-mtls-values.yaml as the release `orders` in the namespace `prod`, and save them next to this file as alerts.yaml.
#
# The series have no label `namespace`, like those of a site's own scrape job. tests/chart/tools/namespaces.py repeats each case with
# the labels of a ServiceMonitor, beside the healthy release in another namespace.
rule_files: [alerts.yaml]
evaluation_interval: 15s
tests:
  # It is busy enough to hide any ratio of another release.
  - name: a healthy release
    interval: 15s
    input_series:
      - {series: 'up{job="orders-authmesh", pod="a"}', values: '1x200'}
      - {series: 'authmesh_blind_seconds{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_revocations_loaded{job="orders-authmesh", node="a"}', values: '1x200'}
      - {series: 'authmesh_commit_failing_seconds{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="rechecks_failing"}', values: '0x200'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="gossip_sync_failing"}', values: '0x200'}
      - {series: 'authmesh_gossip_lease_by_redis{job="orders-authmesh", node="a"}', values: '1x200'}
      - {series: 'authmesh_gossip_lease_by_gossip{job="orders-authmesh", node="a"}', values: '1x200'}
      - {series: 'authmesh_gossip_redis_proof_age_seconds{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_gossip_waits_for{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_gossip_datagrams_total{job="orders-authmesh", node="a", result="unopened"}', values: '0x200'}
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="a", event="suspect"}', values: '0x200'}
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="a", event="lost_writes"}', values: '0x200'}
      - {series: 'authmesh_statements_total{job="orders-authmesh", node="a", direction="lost"}', values: '0x200'}
      - {series: 'authmesh_unopened_total{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_inconsistencies_total{job="orders-authmesh", node="a", kind="marks"}', values: '0x200'}
      - {series: 'authmesh_keys_circuit_open{job="orders-authmesh", node="a", issuer="https://i"}', values: '0x200'}
      - {series: 'authmesh_upstream_open{job="orders-authmesh", node="a", issuer="https://i"}', values: '0x200'}
      - {series: 'authmesh_keys_trusted_seconds{job="orders-authmesh", node="a", issuer="https://i"}', values: '80000x200'}
      - {series: 'authmesh_keys_generation{job="orders-authmesh", node="a", issuer="https://i"}', values: '1x200'}
      - {series: 'authmesh_keys_fetches_total{job="orders-authmesh", node="a", result="refused"}', values: '0x200'}
      - {series: 'authmesh_upstream_calls_total{job="orders-authmesh", node="a", result="not_asked"}', values: '0x200'}
      - {series: 'authmesh_issuers_total{job="orders-authmesh", node="a", event="refused"}', values: '0x200'}
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="active"}', values: '0+100000x200'}
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="failed"}', values: '0x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+100000x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+1x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="could_not_ask"}', values: '0x200'}
      - {series: 'authmesh_l1_size_bytes{job="orders-authmesh", node="a"}', values: '970x200'}
      - {series: 'authmesh_l1_limit_bytes{job="orders-authmesh", node="a"}', values: '1000x200'}
      - {series: 'authmesh_marks{job="orders-authmesh", node="a"}', values: '10x200'}
      - {series: 'authmesh_clock_offset_seconds{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_snapshot_failures_total{job="orders-authmesh", node="a"}', values: '0x200'}
      - {series: 'authmesh_lines_dropped_total{job="orders-authmesh", node="a", kind="log"}', values: '0x200'}
      - {series: 'authmesh_logouts_total{job="orders-authmesh", node="a", outcome="failed"}', values: '0x200'}
      - {series: 'authmesh_follower_checks_total{job="orders-authmesh", node="a", follower="orders", outcome="hit"}', values: '0+100000x200'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '2x200'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="blind"}', values: '0x200'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+15x200'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0x200'}
    promql_expr_test:
      - expr: count_over_time(ALERTS[30m])
        eval_time: 30m
        exp_samples: []
  - name: the last node goes down
    interval: 15s
    input_series:
      - {series: 'up{job="orders-authmesh", pod="a"}', values: '1x4 0x20'}
      - {series: 'up{job="orders-authmesh", pod="b"}', values: '1x20 stale'}
      - {series: 'up{job="other", pod="x"}', values: '1x40'}
    alert_rule_test:
      - alertname: AuthmeshAllNodesDown
        eval_time: 5m
        exp_alerts: []
      - alertname: AuthmeshAllNodesDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical"}
  - name: a node that cannot be scraped
    interval: 15s
    input_series:
      - {series: 'up{job="orders-authmesh", pod="a"}', values: '1x4 0x20'}
      - {series: 'up{job="other", pod="x"}', values: '0x40'}
    alert_rule_test:
      - alertname: AuthmeshNodeDown
        eval_time: 2m
        exp_alerts: []
      - alertname: AuthmeshNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", pod: "a"}
  - name: a blind node, and one that is blind for a moment
    interval: 15s
    input_series:
      - {series: 'authmesh_blind_seconds{job="orders-authmesh", node="a"}', values: '0x4 15+15x20'}
      - {series: 'authmesh_blind_seconds{job="orders-authmesh", node="b"}', values: '0 3 0x30'}
    alert_rule_test:
      - alertname: AuthmeshNodeBlind
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshNodeBlind
        eval_time: 3m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a"}
  - name: a node that starts in an outage, and one that loads within seconds
    interval: 15s
    input_series:
      - {series: 'authmesh_revocations_loaded{job="orders-authmesh", node="a"}', values: '0x40'}
      - {series: 'authmesh_revocations_loaded{job="orders-authmesh", node="b"}', values: '0 1x40'}
    alert_rule_test:
      - alertname: AuthmeshRevocationsMissing
        eval_time: 15s
        exp_alerts: []
      - alertname: AuthmeshRevocationsMissing
        eval_time: 2m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a"}
  - name: commits that keep failing, and commits that fail for a moment
    interval: 15s
    input_series:
      - {series: 'authmesh_commit_failing_seconds{job="orders-authmesh", node="a"}', values: '0x4 15+15x20'}
      - {series: 'authmesh_commit_failing_seconds{job="orders-authmesh", node="b"}', values: '0 3 0x30'}
    alert_rule_test:
      - alertname: AuthmeshCommitsFail
        eval_time: 15s
        exp_alerts: []
      - alertname: AuthmeshCommitsFail
        eval_time: 2m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a"}
  - name: Redis is unavailable, and gossip keeps the node coherent
    interval: 15s
    input_series:
      - {series: 'authmesh_gossip_lease_by_redis{job="orders-authmesh", node="a"}', values: '1x4 0x30'}
      - {series: 'authmesh_gossip_lease_by_gossip{job="orders-authmesh", node="a"}', values: '1x40'}
      - {series: 'authmesh_gossip_redis_proof_age_seconds{job="orders-authmesh", node="a"}', values: '0x4 0+15x30'}
    alert_rule_test:
      - alertname: AuthmeshRedisAway
        eval_time: 2m
        exp_alerts: []
      - alertname: AuthmeshRedisAway
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", job: "orders-authmesh", node: "a"}
      - alertname: AuthmeshRedisAwayTooLong
        eval_time: 4m
        exp_alerts: []
  - name: a cluster without Redis raises no Redis alert
    interval: 15s
    input_series:
      - {series: 'authmesh_gossip_lease_by_redis{job="orders-authmesh", node="a"}', values: '0x40'}
      - {series: 'authmesh_gossip_lease_by_gossip{job="orders-authmesh", node="a"}', values: '1x40'}
    alert_rule_test:
      - alertname: AuthmeshRedisAway
        eval_time: 8m
        exp_alerts: []
      - alertname: AuthmeshRedisAwayTooLong
        eval_time: 8m
        exp_alerts: []
  - name: the one-hour limit on gossip without Redis approaches
    interval: 15s
    input_series:
      - {series: 'authmesh_gossip_redis_proof_age_seconds{job="orders-authmesh", node="a"}', values: '0+15x200'}
    alert_rule_test:
      - alertname: AuthmeshRedisAwayTooLong
        eval_time: 39m
        exp_alerts: []
      - alertname: AuthmeshRedisAwayTooLong
        eval_time: 41m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a"}
  - name: a joining node that is never acknowledged
    interval: 15s
    input_series:
      - {series: 'authmesh_gossip_waits_for{job="orders-authmesh", node="a"}', values: '2x40'}
      - {series: 'authmesh_gossip_waits_for{job="orders-authmesh", node="b"}', values: '2x4 0x40'}
    alert_rule_test:
      - alertname: AuthmeshJoinerWaits
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshJoinerWaits
        eval_time: 6m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", job: "orders-authmesh", node: "a"}
  - name: pub/sub messages are missed repeatedly
    interval: 15s
    input_series:
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="a", event="suspect"}', values: '0+2x100'}
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="b", event="suspect"}', values: '0x20 12x80'}
    alert_rule_test:
      - alertname: AuthmeshChannelSuspect
        eval_time: 2m
        exp_alerts: []
      - alertname: AuthmeshChannelSuspect
        eval_time: 20m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: the log lost writes
    interval: 15s
    input_series:
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="a", event="lost_writes"}', values: '0x8 1x100'}
      - {series: 'authmesh_channel_events_total{job="orders-authmesh", node="b", event="adopted"}', values: '0x8 5x100'}
    alert_rule_test:
      - alertname: AuthmeshLogLostWrites
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshLogLostWrites
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: a statement was lost
    interval: 15s
    input_series:
      - {series: 'authmesh_statements_total{job="orders-authmesh", node="a", direction="lost"}', values: '0x8 1x100'}
      - {series: 'authmesh_statements_total{job="orders-authmesh", node="a", direction="applied"}', values: '0+10x100'}
    alert_rule_test:
      - alertname: AuthmeshStatementLost
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshStatementLost
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", node: "a"}
  - name: a value in Redis cannot be decrypted
    interval: 15s
    input_series:
      - {series: 'authmesh_unopened_total{job="orders-authmesh", node="a"}', values: '0x8 1x100'}
      - {series: 'authmesh_unopened_total{job="orders-authmesh", node="b"}', values: '7x100'}
    alert_rule_test:
      - alertname: AuthmeshForgedValues
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshForgedValues
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", node: "a"}
  - name: undecryptable gossip packets, and a few replays
    interval: 15s
    input_series:
      - {series: 'authmesh_gossip_datagrams_total{job="orders-authmesh", node="a", result="unopened"}', values: '0+3x100'}
      - {series: 'authmesh_gossip_datagrams_total{job="orders-authmesh", node="b", result="replayed"}', values: '0x20 4x80'}
      - {series: 'authmesh_gossip_datagrams_total{job="orders-authmesh", node="c", result="taken"}', values: '0+50x100'}
    alert_rule_test:
      - alertname: AuthmeshForeignDatagrams
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshForeignDatagrams
        eval_time: 12m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: an inconsistency
    interval: 15s
    input_series:
      - {series: 'authmesh_inconsistencies_total{job="orders-authmesh", node="a", kind="marks"}', values: '0x8 1x100'}
      - {series: 'authmesh_inconsistencies_total{job="orders-authmesh", node="a", kind="table"}', values: '0x108'}
    alert_rule_test:
      - alertname: AuthmeshInconsistency
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshInconsistency
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", node: "a", kind: "marks"}
  - name: JWKS fetches fail, and introspection calls fail
    interval: 15s
    input_series:
      - {series: 'authmesh_keys_circuit_open{job="orders-authmesh", node="a", issuer="https://i"}', values: '0x4 1x40'}
      - {series: 'authmesh_keys_circuit_open{job="orders-authmesh", node="a", issuer="https://good"}', values: '0x44'}
      - {series: 'authmesh_upstream_open{job="orders-authmesh", node="a", issuer="https://p"}', values: '0x4 1x40'}
    alert_rule_test:
      - alertname: AuthmeshUpstreamDown
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshUpstreamDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", issuer: "https://i"}
          - exp_labels: {namespace: "prod", severity: "warning", issuer: "https://p"}
  - name: a few rechecks fail for a quarter of an hour, and then all of them
    interval: 15s
    input_series:
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="active"}', values: '0+100x60 6000x60'}
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="failed"}', values: '0+5x60 400+100x60'}
    alert_rule_test:
      - alertname: AuthmeshRechecksFail
        eval_time: 24m
        exp_alerts: []
      - alertname: AuthmeshRechecksFail
        eval_time: 28m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning"}
  - name: the rechecks of a quiet issuer fail, beside those of a busy issuer
    interval: 15s
    input_series:
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="active"}', values: '0+1000x80'}
      - {series: 'authmesh_rechecks_total{job="orders-authmesh", node="a", result="failed"}', values: '0+5x80'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="rechecks_failing"}', values: '0x20 1x60'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="clock_skew"}', values: '1x80'}
    alert_rule_test:
      - alertname: AuthmeshRechecksFail
        eval_time: 14m
        exp_alerts: []
      - alertname: AuthmeshRechecksFail
        eval_time: 17m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning"}
  - name: rechecks reject every token on two nodes, a node has a kind that the chart does not know, and one is blind for a minute
    interval: 15s
    input_series:
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="rechecks_reject_all"}', values: '0x4 1x40'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="b", kind="rechecks_reject_all"}', values: '0x4 1x40'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="b", kind="a_later_kind"}', values: '0x4 2x40'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="b", kind="blind"}', values: '0x28 1x4 0x10'}
      - {series: 'authmesh_problems{job="other", node="x", kind="clock_skew"}', values: '1x44'}
    alert_rule_test:
      - alertname: AuthmeshProblem
        eval_time: 6m
        exp_alerts: []
      - alertname: AuthmeshProblem
        eval_time: 8m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", kind: "rechecks_reject_all"}
          - exp_labels: {namespace: "prod", severity: "warning", kind: "a_later_kind"}
  - name: a sidecar holds up the gossip of one node; another node has that problem for a minute, and a third has lost a member
    interval: 15s
    input_series:
      - {series: 'authmesh_problems{job="orders-authmesh", node="a", kind="gossip_sync_failing"}', values: '0x4 2x20'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="b", kind="gossip_sync_failing"}', values: '0x12 1x4 0x10'}
      - {series: 'authmesh_problems{job="orders-authmesh", node="c", kind="gossip_unreachable"}', values: '1x24'}
    alert_rule_test:
      - alertname: AuthmeshGossipSyncFails
        eval_time: 3m
        exp_alerts: []
      - alertname: AuthmeshGossipSyncFails
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: trust in a JWKS ends in a few hours; another issuer has no JWKS yet
    interval: 15s
    input_series:
      - {series: 'authmesh_keys_trusted_seconds{job="orders-authmesh", node="a", issuer="https://i"}', values: '20000x40'}
      - {series: 'authmesh_keys_generation{job="orders-authmesh", node="a", issuer="https://i"}', values: '3x40'}
      - {series: 'authmesh_keys_trusted_seconds{job="orders-authmesh", node="a", issuer="https://none"}', values: '0x40'}
      - {series: 'authmesh_keys_generation{job="orders-authmesh", node="a", issuer="https://none"}', values: '0x40'}
      - {series: 'authmesh_keys_trusted_seconds{job="orders-authmesh", node="a", issuer="https://good"}', values: '80000x40'}
      - {series: 'authmesh_keys_generation{job="orders-authmesh", node="a", issuer="https://good"}', values: '3x40'}
    alert_rule_test:
      - alertname: AuthmeshKeysTrustEnding
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshKeysTrustEnding
        eval_time: 7m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a", issuer: "https://i"}
  - name: limits on requests to providers are reached
    interval: 15s
    input_series:
      - {series: 'authmesh_keys_fetches_total{job="orders-authmesh", node="a", result="refused"}', values: '0+1x100'}
      - {series: 'authmesh_upstream_calls_total{job="orders-authmesh", node="b", result="not_asked"}', values: '0+5x100'}
      - {series: 'authmesh_issuers_total{job="orders-authmesh", node="c", event="refused"}', values: '0+1x100'}
      - {series: 'authmesh_keys_fetches_total{job="orders-authmesh", node="d", result="ok"}', values: '0+1x100'}
    alert_rule_test:
      - alertname: AuthmeshIdpBudgetExhausted
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshIdpBudgetExhausted
        eval_time: 12m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
          - exp_labels: {namespace: "prod", severity: "warning", node: "b"}
          - exp_labels: {namespace: "prod", severity: "warning", node: "c"}
  - name: many requests get 503
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+100x100'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="could_not_ask"}', values: '0+3x100'}
    alert_rule_test:
      - alertname: AuthmeshCouldNotAsk
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshCouldNotAsk
        eval_time: 10m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical"}
  - name: a few get 503, and many are rejected
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+1000x100'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="blind_denied"}', values: '0+3x100'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="refused"}', values: '0+900x100'}
    alert_rule_test:
      - alertname: AuthmeshCouldNotAsk
        eval_time: 10m
        exp_alerts: []
  - name: half of the tokens miss the cache
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+50x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+50x200'}
    alert_rule_test:
      - alertname: AuthmeshMissRateHigh
        eval_time: 10m
        exp_alerts: []
      - alertname: AuthmeshMissRateHigh
        eval_time: 30m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning"}
  - name: misses at low traffic and rejected tokens do not count
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+1x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+1x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="refused"}', values: '0+500x200'}
    alert_rule_test:
      - alertname: AuthmeshMissRateHigh
        eval_time: 30m
        exp_alerts: []
  - name: L1 is full, and half of the tokens miss it
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+50x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+50x200'}
      - {series: 'authmesh_l1_size_bytes{job="orders-authmesh", node="a"}', values: '970x200'}
      - {series: 'authmesh_l1_limit_bytes{job="orders-authmesh", node="a"}', values: '1000x200'}
    alert_rule_test:
      - alertname: AuthmeshMemoryFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: L1 is full, but most tokens hit it
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+50x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+2x200'}
      - {series: 'authmesh_l1_size_bytes{job="orders-authmesh", node="a"}', values: '970x200'}
      - {series: 'authmesh_l1_limit_bytes{job="orders-authmesh", node="a"}', values: '1000x200'}
    alert_rule_test:
      - alertname: AuthmeshMemoryFull
        eval_time: 30m
        exp_alerts: []
  - name: half of the tokens are new, and there is memory left
    interval: 15s
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="hit", level="l1"}', values: '0+50x200'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+50x200'}
      - {series: 'authmesh_l1_size_bytes{job="orders-authmesh", node="a"}', values: '400x200'}
      - {series: 'authmesh_l1_limit_bytes{job="orders-authmesh", node="a"}', values: '1000x200'}
    alert_rule_test:
      - alertname: AuthmeshMemoryFull
        eval_time: 30m
        exp_alerts: []
  - name: too many revocations
    interval: 15s
    input_series:
      - {series: 'authmesh_marks{job="orders-authmesh", node="a"}', values: '950000x40'}
      - {series: 'authmesh_marks{job="orders-authmesh", node="b"}', values: '850000x40'}
    alert_rule_test:
      - alertname: AuthmeshMarksNearCap
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshMarksNearCap
        eval_time: 6m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", job: "orders-authmesh", node: "a"}
  - name: one clock is behind permanently, one briefly, and one only slightly
    interval: 15s
    input_series:
      - {series: 'authmesh_clock_offset_seconds{job="orders-authmesh", node="a"}', values: '0x8 -60x100'}
      - {series: 'authmesh_clock_offset_seconds{job="orders-authmesh", node="b"}', values: '0x8 7x4 0x100'}
      - {series: 'authmesh_clock_offset_seconds{job="orders-authmesh", node="c"}', values: '1x100'}
    alert_rule_test:
      - alertname: AuthmeshClocksDiffer
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshClocksDiffer
        eval_time: 6m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", job: "orders-authmesh", node: "a"}
  - name: revocations cannot be written to disk
    interval: 15s
    input_series:
      - {series: 'authmesh_snapshot_failures_total{job="orders-authmesh", node="a"}', values: '0x8 1x100'}
    alert_rule_test:
      - alertname: AuthmeshSnapshotFails
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshSnapshotFails
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: one line of the audit trail is lost, and some of another node's log
    interval: 15s
    input_series:
      - {series: 'authmesh_lines_dropped_total{job="orders-authmesh", node="a", kind="audit"}', values: '0x8 1x100'}
      - {series: 'authmesh_lines_dropped_total{job="orders-authmesh", node="a", kind="log"}', values: '0x100'}
      - {series: 'authmesh_lines_dropped_total{job="orders-authmesh", node="b", kind="log"}', values: '0x8 70x100'}
    alert_rule_test:
      - alertname: AuthmeshLinesDropped
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshLinesDropped
        eval_time: 4m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a", kind: "audit"}
          - exp_labels: {namespace: "prod", severity: "warning", node: "b", kind: "log"}
  - name: logouts fail; a rejected logout token raises no alert
    interval: 15s
    input_series:
      - {series: 'authmesh_logouts_total{job="orders-authmesh", node="a", outcome="unconfirmed"}', values: '0+1x100'}
      - {series: 'authmesh_logouts_total{job="orders-authmesh", node="b", outcome="refused"}', values: '0+9x100'}
      - {series: 'authmesh_logouts_total{job="orders-authmesh", node="b", outcome="committed"}', values: '0+9x100'}
    alert_rule_test:
      - alertname: AuthmeshLogoutsFail
        eval_time: 1m
        exp_alerts: []
      - alertname: AuthmeshLogoutsFail
        eval_time: 12m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "warning", node: "a"}
  - name: a service is cut off after an earlier scale-down, and returns
    interval: 1m
    input_series:
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '4 4 2x3 0x6 2x5'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="blind"}', values: '0x18'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+60x5 300x6 780+60x5'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0 0 100x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="coherent"}', values: '2x18'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="blind"}', values: '0x18'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="running"}', values: '0+60x18'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="closing"}', values: '0x18'}
    alert_rule_test:
      - alertname: AuthmeshServiceCutOff
        eval_time: 7m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 9m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", follower: "orders"}
      - alertname: AuthmeshServiceCutOff
        eval_time: 14m
        exp_alerts: []
  - name: a service does not reach the node that replaces its node
    interval: 1m
    input_series:
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '2x5 stale'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+60x5 stale'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0x5 stale'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="b", follower="orders", state="coherent"}', values: '_x6 0x12'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="running"}', values: '_x6 0x12'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="closing"}', values: '_x6 0x12'}
    alert_rule_test:
      - alertname: AuthmeshServiceCutOff
        eval_time: 5m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 15m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", follower: "orders"}
  - name: one worker stays blind, and one is blind for a moment
    interval: 1m
    input_series:
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '4x2 3x12'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="blind"}', values: '0x2 1x12'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+60x15'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0x15'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="coherent"}', values: '2x4 1 1 2x8'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="blind"}', values: '0x4 1 1 0x8'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="running"}', values: '0+60x15'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="closing"}', values: '0x15'}
    alert_rule_test:
      - alertname: AuthmeshServiceCutOff
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 6m
        exp_alerts:
          - exp_labels: {namespace: "prod", severity: "critical", follower: "orders"}
  - name: a healthy fleet, in which a service moves to another node and one has never run
    interval: 1m
    input_series:
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '2x5 0x10'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="blind"}', values: '0x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+60x5 300x10'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="b", follower="orders", state="coherent"}', values: '0x5 2x10'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="b", follower="orders", state="blind"}', values: '0x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="running"}', values: '0x5 360+60x10'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="closing"}', values: '0x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="unused", state="coherent"}', values: '0x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="unused", state="blind"}', values: '0x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="unused", kind="running"}', values: '0x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="unused", kind="closing"}', values: '0x16'}
    alert_rule_test:
      - alertname: AuthmeshServiceCutOff
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 9m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 15m
        exp_alerts: []
  - name: a scale-down that kills workers, and one to zero after which the node restarts
    interval: 1m
    input_series:
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="coherent"}', values: '8x5 1x10'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="stock", state="blind"}', values: '0x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="running"}', values: '0+60x16'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="stock", kind="closing"}', values: '0x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="a", follower="orders", state="coherent"}', values: '2x2 0x13'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="running"}', values: '0+60x2 120x13'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="a", follower="orders", kind="closing"}', values: '0x16'}
      - {series: 'authmesh_follower_workers{job="orders-authmesh", node="b", follower="orders", state="coherent"}', values: '2x5 0x10'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="running"}', values: '0+60x5 310x3 0x6'}
      - {series: 'authmesh_follower_last_report_seconds{job="orders-authmesh", node="b", follower="orders", kind="closing"}', values: '0x5 310x3 0x6'}
    alert_rule_test:
      - alertname: AuthmeshServiceCutOff
        eval_time: 4m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 9m
        exp_alerts: []
      - alertname: AuthmeshServiceCutOff
        eval_time: 15m
        exp_alerts: []
  - name: the nodes see only the misses of services with a high hit rate
    interval: 1m
    input_series:
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="verified", level="source"}', values: '0+200x40'}
      - {series: 'authmesh_verify_answers_total{job="orders-authmesh", node="a", outcome="could_not_ask"}', values: '0+10x40'}
      - {series: 'authmesh_follower_checks_total{job="orders-authmesh", node="a", follower="orders", outcome="hit"}', values: '0+3800x40'}
      - {series: 'authmesh_l1_size_bytes{job="orders-authmesh", node="a"}', values: '99x40'}
      - {series: 'authmesh_l1_limit_bytes{job="orders-authmesh", node="a"}', values: '100x40'}
    alert_rule_test:
      - alertname: AuthmeshMissRateHigh
        eval_time: 30m
        exp_alerts: []
      - alertname: AuthmeshMemoryFull
        eval_time: 30m
        exp_alerts: []
      - alertname: AuthmeshCouldNotAsk
        eval_time: 30m
        exp_alerts: []
