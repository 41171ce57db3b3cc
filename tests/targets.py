"""Which `make` target runs which test. `pytest --target NAME` selects the tests of one target.

Entries are prefixes of node IDs: a directory, a file, or `file::test`. The longest matching prefix decides, so every
test has exactly one target, and a new file gets that of its directory. Each run reports its slowest files.

`make test` must finish within 8 minutes on two cores, never retries, and has only the packages of `setup.sh quick`.
`make test-system` has the main paths, and aims at 30 minutes. `make test-compatibility` runs nightly and for releases.
"""

from tests.support.releases import (
    VERSION_0_6_0,
    VERSION_0_7_0,
    VERSION_0_8_0,
    VERSION_0_9_0,
    VERSION_0_10_0,
    VERSION_0_11_0,
    VERSION_0_12_0,
)

TARGETS = {
    "test": (
        "tests/arch/",
        "tests/laws/",
        "tests/unit/",
        "tests/docs/test_links.py",
        "tests/docs/test_marks.py",
        "tests/laws/test_ipam_laws.py::test_no_address_is_owned_by_two_hosts_or_leased_twice",
        # Scripted simulations, the stored scenarios, and a sample of every profile.
        "tests/sim/",
        "tests/sim/test_concurrent_writes.py::test_warning",
        "tests/sim/test_concurrent_writes.py::test_write_straight",
        # The eBPF programs, and the main paths in a real kernel, with real agents, and with Docker.
        "tests/kernel/bpf/",
        "tests/kernel/checks/test_cni_result.py",
        "tests/kernel/checks/test_foreign_rules.py::test_common_ruleset",
        "tests/kernel/checks/test_kernel_features.py",
        "tests/kernel/devices/test_applied_settings.py",
        "tests/kernel/devices/test_bridge_and_vxlan.py",
        "tests/kernel/devices/test_bridge_hooks.py::test_bridge_with_an_administrators_traffic_control",
        "tests/kernel/devices/test_container_interfaces.py",
        "tests/kernel/devices/test_libnetwork_veth.py",
        "tests/kernel/firewall/test_overlay_firewall.py",
        "tests/kernel/firewall/test_return_path.py::test_ports_keep_the_option",
        "tests/kernel/firewall/test_vpn_loop.py",
        "tests/kernel/test_driver_contract.py",
        "tests/kernel/test_libnetwork_mtu_contract.py",
        "tests/kernel/agents/test_passwords.py",
        "tests/kernel/test_port_hold.py",
        "tests/docker/test_attach.py",
    ),
    "test-system": (
        "tests/",
        # Unit tests that need a browser, other shells or a C compiler.
        "tests/unit/adapters/agent/web_ui/test_static_in_browser.py",
        "tests/unit/adapters/agent/runtimes/cni/test_binary.py::test_committed_binary_is_reproducible_from_its_source",
        "tests/unit/adapters/command/test_completion.py::test_completion_script_runs_in_its_shell",
        "tests/unit/adapters/shared/docker/test_shim.py::test_committed_shim_is_reproducible_from_its_source",
        "tests/unit/datapath/sleeve/test_ordinary_frames.py::test_committed_library_is_reproducible_from_its_source",
        "tests/unit/test_sanitizers.py",
        # Tests of the eBPF programs that need a compiler, run long, or count pings and so may need a retry.
        "tests/kernel/bpf/test_build.py",
        "tests/kernel/bpf/test_network_policy.py::test_upgrade_loses_no_allowed_packets",
        "tests/kernel/bpf/test_old_and_full.py::test_allowed_traffic_arrives_and_no_other",
        # Laws, simulations and unit tests that take more than some seconds, and the simulator's own tests.
        "tests/laws/test_any_facts_laws.py",
        "tests/laws/test_compose_data_laws.py",
        "tests/laws/test_ipam_laws.py",
        "tests/laws/test_recording_laws.py",
        "tests/laws/test_wire_laws.py::test_arbitrary_field_values",
        "tests/laws/test_wire_laws.py::test_garbage_frame",
        "tests/sim/test_capacity.py",
        "tests/sim/test_concurrent_writes.py",
        "tests/sim/test_cost_of_joins.py",
        "tests/sim/test_crash_points.py",
        "tests/sim/test_determinism.py",
        "tests/sim/test_ephemeral_hosts.py",
        "tests/sim/test_growth.py::test_nothing_grows_with_past_hosts",
        "tests/sim/test_mobility.py",
        "tests/sim/test_password_change.py",
        "tests/sim/test_public_addresses.py",
        "tests/sim/test_purge.py",
        "tests/sim/test_rare.py",
        "tests/sim/test_reauthentication.py::test_session_keys_are_replaced_within_five_hours",
        "tests/sim/test_recordings.py",
        "tests/sim/test_regressions.py",
        "tests/sim/test_reinstalled_founder.py",
        "tests/sim/test_remembered_addresses.py",
        "tests/sim/test_replay.py",
        "tests/sim/test_saved_container_settings.py",
        "tests/sim/test_separation.py",
        "tests/sim/test_shared_subnets.py",
        "tests/sim/test_stalled_neighbours.py",
        "tests/sim/test_staying_together.py",
        "tests/sim/test_takeover_votes.py",
        "tests/unit/adapters/shared/launch/test_decide_table.py",
        "tests/unit/core/persistence/test_pending_writes.py",
        "tests/unit/datapath/sleeve/test_decoder_hostile_datagrams.py",
        "tests/unit/datapath/sleeve/test_neighbour_quiet_links.py",
        "tests/unit/mutants/test_main.py",
        "tests/unit/sim/",
    ),
    "test-compatibility": (
        # Other kernels, distributions and libraries, and the benchmarks.
        "tests/compatibility/",
        "tests/docker/versions/test_newest_docker.py::test_library_dependent_tests",
        "tests/kernel/agents/test_full_btrfs.py::test_fatal_signal",
        "tests/kernel/agents/test_noexec_data.py",
        "tests/kernel/bpf/test_network_policy_ipvs.py",
        "tests/kernel/checks/test_foreign_rules.py::test_further_ruleset",
        "tests/kernel/devices/test_neighbour_table.py",
        "tests/kernel/ipsec/test_esp_offload.py",
        "tests/packaging/test_debian_package.py::test_containers_survive_a_purge",
        "tests/packaging/test_debian_package.py::test_the_labs_tutorial",
        # Releases before the previous one.
        "tests/docker/test_saved_config.py::test_upgrade_from_0_6_0",
        "tests/docker/test_saved_config.py::test_upgrade_of_a_0_6_0",
        "tests/kernel/agents/test_lock.py::test_a_host_of_an_earlier_release",
        "tests/kernel/agents/test_upgrade_from_release.py::test_a_small_map_of_flows",
        "tests/sim/test_separation_upgrade.py",
        # Migration from Weave Net, which needs a second Kubernetes cluster.
        "tests/docker/test_import.py",
        "tests/docker/test_live_import.py",
        "tests/docker/test_package_beside_weave_net.py",
        "tests/kubernetes/test_add_on_migration.py",
        "tests/sim/test_migration.py",
        # Moves of data between hosts, with faults.
        "tests/docker/versions/test_compose_up_transfer.py",
        "tests/docs/test_compose_transfer.py",
        "tests/laws/test_compose_transfer_laws.py::test_all_kinds_of",
        # Other clients, modes of Docker and applications.
        "tests/docker/test_image.py",
        "tests/docker/test_proxy_clients.py",
        "tests/docker/test_swarm.py",
        "tests/docker/versions/test_comparison_of_gateways.py",
        "tests/docker/versions/test_compose_up_data.py::test_a_project_that_was_started_with_options",
        "tests/docker/versions/test_compose_up_updates.py",
        "tests/docker/versions/test_policy_coverage.py::test_agent_that_ends_during_a_start",
        "tests/docker/versions/test_project_outages.py",
        "tests/docker/versions/test_userns_remap.py",
        "tests/docs/test_compose.py",
        "tests/docs/test_hosts.py",
        "tests/docs/test_multicast.py",
        "tests/docs/test_replace_server.py::test_a_locked_network",
        "tests/docs/test_service_recipes.py",
        "tests/kernel/agents/test_client_addresses.py::test_firewall_",
        "tests/kernel/agents/test_client_addresses.py::test_release_",
        "tests/kernel/agents/test_continuity_etcd.py",
        "tests/kernel/agents/test_nebula.py",
        "tests/sim/test_dask_cluster.py",
        # Floods, large networks, long runs and many seeds.
        "tests/endurance/",
        "tests/kernel/agents/test_host_turnover.py",
        "tests/kernel/dns/test_same_as_glibc.py",
        "tests/kernel/sleeve/test_hostile_datagrams.py",
        "tests/kubernetes/test_idle_connections.py",
        "tests/laws/test_any_facts_laws.py::test_malformed_fact_of_an_own_previous_incarnation",
        "tests/sim/test_conflicting_rings.py",
        "tests/sim/test_crash_points.py::test_no_crash_between_two_effects",
        "tests/sim/test_gossip.py",
        "tests/sim/test_message_text.py",
        "tests/sim/test_mutants.py",
        "tests/sim/test_profiles.py::test_further_seeds",
        "tests/sim/test_restored_facts.py",
        "tests/sim/test_seeds.py",
        "tests/sim/test_shrink.py",
        "tests/sim/test_soak.py",
        "tests/sim/test_steps_matter.py",
        "tests/sim/test_sparse_graph.py",
        "tests/sim/test_timeline.py",
        "tests/sim/test_tutorial.py",
    ),
    "test-machines": ("tests/machines/",),
    "test-migration": ("tests/migration/",),
}

OLDER_VERSIONS = {
    "tests/docker/versions/": ("installed", "unproxied"),
    "tests/kernel/agents/test_upgrade_from_release.py::test_a_rolling_upgrade": (
        VERSION_0_6_0,
        VERSION_0_7_0,
        VERSION_0_8_0,
        VERSION_0_9_0,
        VERSION_0_10_0,
        VERSION_0_11_0,
        VERSION_0_12_0,
    ),
}
"""The parameters with which the tests under a prefix belong to `make test-compatibility` instead."""

LONG = (
    "tests/endurance/test_short_run.py",
    "tests/docker/versions/test_compose_up.py",
    "tests/docker/versions/test_compose_up_data.py",
    "tests/docker/versions/test_compose_up_transfer.py",
    "tests/docker/versions/test_compose_up_updates.py",
    "tests/chaos/test_fixed_seeds.py",
    "tests/plain_switch/test_stories.py",
    "tests/docker/test_attach.py",
    "tests/docker/test_image.py",
    "tests/docker/test_saved_config.py",
    "tests/docs/test_compose.py",
    "tests/docs/test_compose_transfer.py",
    "tests/docs/test_examples.py",
    "tests/docs/test_home_and_server.py",
    "tests/docs/test_readme.py",
    "tests/docs/test_reverse_proxy.py",
    "tests/kernel/agents/test_continuity.py",
    "tests/kernel/agents/test_continuity_etcd.py",
    "tests/kernel/agents/test_dns.py",
    "tests/kernel/agents/test_services.py",
    "tests/kernel/agents/test_weave_command.py",
    "tests/laws/test_any_facts_laws.py",
    "tests/laws/test_recording_laws.py",
    "tests/sim/test_profiles.py",
    "tests/sim/test_seeds.py",
    "tests/sim/test_sparse_graph.py",
    "tests/sim/test_tutorial.py",
    "tests/docker/versions/test_comparison.py",
    "tests/docker/versions/test_compose_applications.py",
    "tests/docker/versions/test_dns_relay.py",
    "tests/docker/versions/test_lab.py",
    "tests/compatibility/test_benchmarks.py",
    "tests/compatibility/test_kernel_5_10.py",
    "tests/compatibility/test_library_versions.py",
    "tests/kernel/ipsec/test_esp.py",
    "tests/kernel/dns/test_same_as_glibc.py",
)
"""The slowest files of each target. They start first, because one that started last would keep running alone."""


def target_of(node_id: str) -> str:
    """Return the target that runs a test."""
    parameters = node_id.partition("[")[2].removesuffix("]").split("-")
    for prefix, versions in OLDER_VERSIONS.items():
        if node_id.startswith(prefix) and any(version in parameters for version in versions):
            return "test-compatibility"
    matches = (
        (prefix, name) for name, prefixes in TARGETS.items() for prefix in prefixes if node_id.startswith(prefix)
    )
    return max(matches, key=lambda match: len(match[0]))[1]
