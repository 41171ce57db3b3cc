"""Which `make` target runs which test. `pytest --target NAME` selects the tests of one target.

Entries are prefixes of node IDs: a directory, a file, or `file::test`. The longest matching prefix decides, so every
test has exactly one target, and a new file gets that of its directory. Each run reports its slowest files.

`make test` must finish within 8 minutes on two cores, never retries, and has only the packages of `setup.sh quick`.
"""

TARGETS = {
    "test": (
        "tests/arch/",
        "tests/laws/",
        "tests/unit/",
        "tests/docs/test_links.py",
        "tests/docs/test_marks.py",
        # The simulator: a sample of every profile, and the stored scenarios.
        "tests/sim/test_profiles.py",
        "tests/sim/test_scenarios.py",
        # The main paths in a real kernel, with real agents, and with Docker.
        "tests/kernel/bpf/test_forwarding.py",
        "tests/kernel/checks/test_kernel_features.py",
        "tests/kernel/devices/test_bridge_and_vxlan.py",
        "tests/kernel/devices/test_container_interfaces.py",
        "tests/kernel/firewall/test_overlay_firewall.py",
        "tests/kernel/test_driver_contract.py",
        "tests/kernel/bpf/test_packets_contract.py",
        "tests/kernel/agents/test_passwords.py",
        "tests/kernel/bpf/test_network_policy_single_packets.py",
        "tests/kernel/agents/test_weave_command.py",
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
    ),
    "test-machines": ("tests/machines/",),
    "test-migration": ("tests/migration/",),
}

LONG = (
    "tests/chaos/test_fixed_seeds.py",
    "tests/docker/test_attach.py",
    "tests/docker/test_image.py",
    "tests/docker/test_saved_config.py",
    "tests/docs/test_examples.py",
    "tests/docs/test_home_and_server.py",
    "tests/docs/test_readme.py",
    "tests/docs/test_reverse_proxy.py",
    "tests/kernel/agents/test_continuity.py",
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
    "tests/compatibility/test_kernel_5_10.py",
    "tests/compatibility/test_library_versions.py",
    "tests/kernel/ipsec/test_esp.py",
)
"""The slowest files of each target. They start first, because one that started last would keep running alone."""


def target_of(node_id: str) -> str:
    """Return the target that runs a test."""
    matches = (
        (prefix, name) for name, prefixes in TARGETS.items() for prefix in prefixes if node_id.startswith(prefix)
    )
    return max(matches, key=lambda match: len(match[0]))[1]
