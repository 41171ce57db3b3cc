"""Derives the override with which Compose runs only this host's services. It performs no I/O."""

import itertools
import re
from collections.abc import Collection
from typing import Any

from adapters.tools.compose.config import RESET, Fields
from adapters.tools.compose.project import Project
from adapters.tools.compose.stored import Applied, Placement, Positions
from core.defaults import POSITION_OPTION, REPLICATED_LABEL, SLOT_SIZE

LOCAL_KEYS = ("depends_on", "links", "volumes", "volumes_from", "pid", "ipc", "networks")
"""Compose acts on these even for a service without replicas."""


def number(project: Project, here: Collection[str], networks: Collection[str], before: Positions) -> Positions:
    """Give this host's services a position on each network. A service keeps its position, also while it is away."""
    positions = {}
    for key in networks:
        members = [name for name in project.members(key) if name in here]
        # Optional services come last, because a high position needs a further slot.
        members.sort(key=lambda name: project.services[name].has_profiles)
        taken = dict(before.get(key, {}))
        for name in (name for name in members if name not in taken):
            free = next(position for position in itertools.count(1) if position not in taken.values())
            departed = [other for other in taken if other not in members]
            # Clients may still use the address of a departed service, so it is reused only to save a slot.
            needs_further_slot = _slot(free) > max((_slot(taken[it]) for it in members if it in taken), default=0)
            lowest = min(departed, key=taken.__getitem__, default="")
            taken[name] = taken.pop(lowest) if needs_further_slot and lowest and taken[lowest] < free else free
        positions[key] = taken
    return positions


def link_aliases(project: Project, placement: Placement) -> dict[str, str]:
    """Return the target of each alias whose link crosses hosts; empty if the alias also has another meaning."""
    targets, crossing = {name: {name} for name in project.services}, {}
    for name, service in project.services.items():
        for alias in itertools.chain(*service.networks.values()):
            targets.setdefault(alias, set()).add(name)
        for target, _, alias in (link.partition(":") for link in service.links):
            targets.setdefault(alias, set()).add(target)
            if alias not in ("", target) and placement.get(target) != placement[name]:
                crossing[alias] = target
    return {alias: target if len(targets[alias]) == 1 else "" for alias, target in crossing.items()}


def own_services(project: Project, applied: Applied, networks: Collection[str]) -> dict[str, Fields]:
    """Return the overrides of this host's services, given the keys of the converted networks."""
    overrides: dict[str, Fields] = {}
    links = link_aliases(project, applied.placement)
    for name in applied.here:
        # Naming only some networks could take the service off the default one.
        endpoints: dict[str, dict[str, Any]] = {key: {} for key in project.services[name].networks}
        for key in (key for key in endpoints if key in networks):
            if position := applied.positions.get(key, {}).get(name):
                endpoints[key]["driver_opts"] = {POSITION_OPTION: str(position)}
            if aliases := [alias for alias, target in links.items() if target == name]:
                endpoints[key]["aliases"] = aliases
        fields: dict[str, object] = {"networks": endpoints} if any(endpoints.values()) else {}
        if len(applied.placement[name]) > 1:
            fields["labels"] = {REPLICATED_LABEL: "true"}
        if fields:
            overrides[name] = fields
    return overrides


def other_services(project: Project, applied: Applied) -> dict[str, Fields]:
    """Return the overrides with which Compose neither starts, pulls nor builds the services of other hosts.

    They name no image where the user's files have one. If such a service is renamed, its entry here is then invalid,
    and Compose fails instead of starting the new name on every host.
    """
    builders = [project.builder(name) for name in applied.here]
    builders += (context for service in project.services.values() for context in service.build_contexts)
    overrides: dict[str, Fields] = {}
    for name in (name for name in project.services if name not in applied.here):
        # Docker has no such runtime, so `run` and `--scale` fail, with an error that names the host.
        runs_on = f"runs-on-{_slug(applied.placement[name][0])}"
        fields: dict[str, object] = {"scale": 0, "deploy": {"replicas": 0}, "network_mode": "none", "runtime": runs_on}
        if name not in builders:
            fields |= {"pull_policy": "never", "build": RESET}
            if not project.services[name].names_image:
                fields["image"] = f"{runs_on}.invalid/{_slug(name)}"
        overrides[name] = fields | dict.fromkeys(LOCAL_KEYS, RESET)
    return overrides


def _slot(position: int) -> int:
    return (position - 1) // SLOT_SIZE


def _slug(name: str) -> str:
    return "-".join(re.findall("[a-z0-9]+", name.lower()[:50])) or "other"
