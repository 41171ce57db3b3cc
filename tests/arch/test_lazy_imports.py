"""A lazy import must not load in a running daemon, whose files an upgrade may have replaced by then.

So each one that a daemon leaves unresolved is listed here, with the reason why that is safe.
`tests/kernel/agents/test_late_imports.py` watches real daemons, and with them their libraries.
"""

import ast
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.arch.house_rules import PACKAGES, imports_of

ROOT = Path(__file__).parents[2]
BLOCKING_CLIENT = ("adapters.shared.agent_restart", "adapters.shared.read_only_port")
SAFE = {
    "adapters.agent.subcommands.agent": {
        "loaded at the start of a Kubernetes node": (
            *(f"adapters.agent.kubernetes.{name}" for name in ("cluster_change", "generated_password", "node_agent")),
            "adapters.agent.kubernetes.uninstall",
            *("adapters.agent.kubernetes.parts", "adapters.agent.migration.kubernetes.parts"),
            "adapters.agent.migration.kubernetes.switch",
        ),
        "loaded at the start of a node, for a migration": tuple(
            f"datapath.migration.{name}"
            for name in ("adopted_connections", "gateway_uplink", "pod_adoption", "router_block")
        ),
        "loaded at the start of the migration gateway's host": (
            "adapters.agent.migration.stale_flows",
            "adapters.shared.weave_net.api",
            "adapters.shared.weave_net.report",
        ),
        "loaded at the start of a host with virtual machines": tuple(
            f"datapath.checks.host_firewall.{name}" for name in ("decision", "paths", "reader", "rules")
        ),
        "loaded at the start with a password": ("adapters.agent.mesh.ed25519", "nacl.pwhash", "spake2"),
        "loaded at the start with --record": ("adapters.agent.storage.recorder",),
        "loaded at the start, for a kubeconfig or a project file of an old release": ("yaml",),
        "only for 'weave doctor'": ("adapters.agent.doctor.host_checks", "datapath.checks.diagnostics"),
        "only for commands": BLOCKING_CLIENT,
    },
    "adapters.discovery.__main__": {},
    "adapters.dns_server.__main__": {"only in annotations": ("core.containers.description",)},
    "adapters.docker_plugin.__main__": {
        "only for parsing the launch options": (
            *("adapters.shared.options.docker_proxy", "adapters.shared.options.feature_context"),
            *("argparse", "core.config"),
        ),
        "only in annotations": ("core.containers.description", "core.facts.types"),
        "only for commands": BLOCKING_CLIENT,
    },
    "adapters.docker_proxy.__main__": {
        "only for parsing the launch options": (
            "adapters.shared.options.values",
            "adapters.shared.saved_config",
            "argparse",
        ),
        "only in annotations": ("core.facts.types",),
        "only for commands": BLOCKING_CLIENT,
    },
    "datapath.sleeve.__main__": {},
}


@pytest.mark.parametrize("daemon", SAFE)
def test_a_daemon_defers_only_imports_that_it_does_not_need_later(daemon: str) -> None:
    program = f"import sys, {daemon}; print(*sys.modules)"
    loaded = set(subprocess.check_output((sys.executable, "-c", program), cwd=ROOT, text=True).split())
    deferred = {module for name in loaded for module in lazy_imports_of(name) if module not in loaded}
    assert deferred == {module for modules in SAFE[daemon].values() for module in modules}


def lazy_imports_of(name: str) -> Iterator[str]:
    file = file_of(name)
    if name.partition(".")[0] not in PACKAGES or not file.exists() or "\nlazy " not in (source := file.read_text()):
        return
    for item in imports_of(ast.parse(source)):
        if item.is_lazy:
            submodules = [f"{item.module}.{name}" for name in item.names if file_of(f"{item.module}.{name}").exists()]
            yield from submodules or [item.module]


def file_of(module: str) -> Path:
    return ROOT / f"{module.replace('.', '/')}.py"
