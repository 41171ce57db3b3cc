"""Finds the plugin's networks on which Docker's own IPAM driver assigns the addresses, so that hosts would conflict."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from adapters.docker_plugin.networks import NAME, SHOWN_MAX
from adapters.shared.options.docker_plugin import MESH_DRIVER
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem

DOCKERS_IPAM = "default"
Network = Mapping[str, Any]


def ipam_alarms(networks: Iterable[Network]) -> Iterator[ReportedProblem]:
    """Yield one alarm about our networks on which Docker assigns the addresses by itself."""
    names = sorted(str(network.get("Name")) for network in networks if _may_conflict(network))
    if not names:
        return
    shown = ", ".join(names[:SHOWN_MAX]) + (", …" if len(names) > SHOWN_MAX else "")
    problem = f"Docker's own IPAM driver assigns the addresses on the network {shown}, so other hosts assign the same"
    remedy = f"recreate it with --ipam-driver {MESH_DRIVER} (in Compose, 'ipam: {{driver: {MESH_DRIVER}}}')"
    yield alarm(Problem.DOCKER_IPAM, f"{problem} ones:", f"use the network {NAME} instead, or {remedy}", subject=shown)


def _may_conflict(network: Network) -> bool:
    """A user who has set `--ip-range` has divided the subnet between the hosts."""
    ipam = network.get("IPAM") or {}
    is_divided = any(config.get("IPRange") for config in ipam.get("Config") or ())
    return (
        network.get("Driver") == MESH_DRIVER and (ipam.get("Driver") or DOCKERS_IPAM) == DOCKERS_IPAM and not is_divided
    )
