"""Checks the simulator's invariant I44: an acknowledged `weave detach` or `weave hide` has reached the kernel."""

from __future__ import annotations

from core.kernel.objects import ContainerAddress, ContainerVeth
from sim import actions
from sim.expected.state import Pending, Violation
from sim.simulation import Simulation
from sim.world.host import Host

SERVICE_STEPS = (actions.Export, actions.BindService, actions.ServeOnNetwork, actions.SetNetworkExposure)
"""After these, a hidden host may keep an address for its services."""


def acknowledged(simulation: Simulation, host: Host, request: Pending) -> None:
    """Check a request that has just succeeded. Raises: Violation."""
    if request.kind == "detach":
        _check_detached(simulation, host, request)
    elif request.kind == "hide" and not any(kind in SERVICE_STEPS for kind, _ in simulation.applied_us):
        _check_hidden(host, request)


def _check_detached(simulation: Simulation, host: Host, request: Pending) -> None:
    """An interface remains only for an address that has moved to it."""
    objects = host.kernel.observe()
    has_interface = any(isinstance(item, ContainerVeth) and item.container == request.user for item in objects)
    cidrs = [item.cidr for item in objects if isinstance(item, ContainerAddress) and item.container == request.user]
    if remaining := _remaining(request, cidrs):
        raise Violation(f"I44: {host.name} has detached {request.user}, which still has {remaining}")
    if has_interface and not cidrs and not simulation.moving:
        raise Violation(f"I44: {host.name} has detached {request.user}, which still has its interface")


def _check_hidden(host: Host, request: Pending) -> None:
    if remaining := _remaining(request, [item.cidr for item in host.kernel.exposed()]):
        raise Violation(f"I44: {host.name} was hidden, but still has {remaining}")


def _remaining(request: Pending, cidrs: list[str]) -> str:
    return " ".join(cidr for cidr in cidrs if cidr.partition("/")[0] in request.removes)
