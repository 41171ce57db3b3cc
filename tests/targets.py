"""Which `make` target runs which test. `pytest --target NAME` selects the tests of one target.

A test belongs to the target of its directory, unless it or its file has a marker:

    quick              `make test` must finish within 6 minutes on two cores, never retries, and has only the packages
                       of `setup.sh quick`.
    system             `make test-system` has the rest of what guards security, users' data and the main paths. It must
                       keep `.ci/run` within 45 minutes.
    nightly(REASON)    `make test-compatibility` runs nightly and for releases.

A test's marker overrides that of its file. If a test and its parameters have several, the last in this list applies.
"""

import pytest

MARKERS = {"quick": "test", "system": "test-system", "nightly": "test-compatibility"}
DIRECTORIES = {
    "tests/": "test-system",
    "tests/arch/": "test",
    "tests/compatibility/": "test-compatibility",
    "tests/endurance/": "test-compatibility",
    "tests/kernel/bpf/": "test",
    "tests/laws/": "test",
    "tests/machines/": "test-machines",
    "tests/migration/": "test-migration",
    "tests/sim/": "test",
    "tests/stored_data/": "test",
    "tests/unit/": "test",
    "tests/unit/sim/": "test-system",
}
"""The longest match decides."""
TARGETS = tuple(sorted(set(DIRECTORIES.values())))

BUDGETS_S = {
    "test": {"tests/": 60, "tests/kernel/": 160, "tests/laws/": 60, "tests/sim/": 130, "tests/unit/": 170},
    "test-system": {
        "tests/": 140,
        "tests/docker/": 600,
        "tests/docker/versions/": 860,
        "tests/docs/": 160,
        "tests/kernel/": 420,
        "tests/kernel/agents/": 1030,
        "tests/kubernetes/": 190,
        "tests/laws/": 130,
        "tests/packaging/": 190,
        "tests/sim/": 460,
        "tests/unit/": 300,
    },
}
"""The CPU seconds that the tests of a directory may take in CI, on the machine of `docs/reference/figures.md`.

Together they keep two cores busy for 42 minutes.
"""

LONG = (
    "tests/endurance/test_short_run.py",
    "tests/docker/versions/test_compose_up.py",
    "tests/docker/versions/test_compose_up_claims.py",
    "tests/docker/versions/test_compose_up_data.py",
    "tests/docker/versions/test_compose_up_transfer.py",
    "tests/docker/versions/test_compose_up_updates.py",
    "tests/packaging/test_upgrade_from_release.py",
    "tests/chaos/test_fixed_seeds.py",
    "tests/plain_switch/test_stories.py",
    "tests/docker/versions/test_policy_coverage.py",
    "tests/docker/test_systemd.py",
    "tests/docker/test_attach.py",
    "tests/docker/test_image.py",
    "tests/docker/test_saved_config.py",
    "tests/docs/test_compose.py",
    "tests/docs/test_compose_transfer.py",
    "tests/docs/test_examples.py",
    "tests/docs/test_home_and_server.py",
    "tests/docs/test_readme.py",
    "tests/docs/test_reverse_proxy.py",
    "tests/kernel/agents/test_closed_by_default.py",
    "tests/kernel/agents/test_lock.py",
    "tests/kernel/bpf/test_packets_contract.py",
    "tests/kernel/agents/test_continuity.py",
    "tests/kernel/agents/test_continuity_etcd.py",
    "tests/kernel/agents/test_dns.py",
    "tests/kernel/agents/test_services.py",
    "tests/kernel/agents/test_weave_command.py",
    "tests/laws/test_any_facts_laws.py",
    "tests/laws/test_recording_laws.py",
    "tests/sim/test_crash_points.py",
    "tests/sim/test_regressions.py",
    "tests/sim/test_profiles.py",
    "tests/sim/test_seeds.py",
    "tests/sim/test_sparse_graph.py",
    "tests/sim/test_tutorial.py",
    "tests/docker/versions/test_comparison.py",
    "tests/docker/versions/test_compose_applications.py",
    "tests/docker/versions/test_dns_relay.py",
    "tests/docker/versions/test_isolation.py",
    "tests/docker/versions/test_lab.py",
    "tests/docker/versions/test_why_agrees_with_packets.py",
    "tests/compatibility/test_benchmarks.py",
    "tests/compatibility/test_kernel_5_10.py",
    "tests/compatibility/test_library_versions.py",
    "tests/kernel/ipsec/test_esp.py",
    "tests/kernel/dns/test_same_as_glibc.py",
)
"""The slowest files of each target. They start first, because one that started last would keep running alone."""


def target_of(test: pytest.Item) -> str:
    """Return the target that runs a test. Raises: UsageError if a `nightly` marker has no reason."""
    if not all(marker.args and marker.args[0] for marker in test.iter_markers("nightly")):
        raise pytest.UsageError(f'{test.nodeid} does not say why CI omits it; write pytest.mark.nightly("REASON")')
    for node in reversed(test.listchain()):
        names = {marker.name for marker in node.own_markers}
        if targets := [target for name, target in MARKERS.items() if name in names]:
            return targets[-1]
    return DIRECTORIES[max(filter(test.nodeid.startswith, DIRECTORIES), key=len)]
