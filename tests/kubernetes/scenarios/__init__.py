"""The scenarios. Each gets a release that is not installed yet, in a namespace of its own."""

from collections.abc import Callable

from harness.release import Release
from scenarios import gitops, install, members, outages, rollback, services, tls, upgrade, valkey

Scenario = Callable[[Release], None]

# Those with a Valkey Cluster need the most CPU, so they are spread out and rarely run at the same time.
SCENARIOS: list[Scenario] = [
    services.services_come_and_go,
    install.install_and_upgrade,
    rollback.rollback_after_key_rotation,
    outages.emergency_and_return,
    valkey.valkey_rolling_update,
    rollback.rollback_with_autoscaler,
    rollback.rollback_after_enabling_autoscaler,
    outages.restart_all_and_scale_up,
    valkey.valkey_lost_servers,
    install.uninstall_and_reinstall,
    outages.lose_all_pods_of_statefulset,
    outages.lose_all_pods_of_deployment,
    members.embedded_member,
    install.pending_pods,
    install.helm_test_waits,
    members.crashing_member,
    tls.tls_and_renewal,
    gitops.two_gitops_syncs,
    gitops.autoscaler_from_first_sync,
    gitops.handover_with_client_side_apply,
    gitops.handover_with_server_side_apply,
    services.services_with_gitops,
    services.follower_becomes_service,
    services.services_in_parent_chart,
    upgrade.resize_snapshot_volumes,
    upgrade.change_of_kind,
    upgrade.second_sidecar_patch,
    upgrade.previous_chart_with_helm,
    upgrade.previous_chart_with_gitops,
    upgrade.own_pod_ip_variable,
    install.dual_stack_listeners,
]
