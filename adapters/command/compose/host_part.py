"""Derives the override with which Compose runs only this host's services. It performs no I/O."""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection
from typing import Any

from adapters.command.compose.config import RESET, Fields
from adapters.command.compose.project import Applied, Placement, Positions, Project
from core.defaults import POSITION_OPTION, REPLICATED_LABEL

LOCAL_KEYS = ("depends_on", "links", "volumes", "volumes_from", "pid", "ipc", "networks")
"""Compose acts on these even for a service without replicas."""


def number(project: Project, here: Collection[str], networks: Collection[str], before: Positions) -> Positions:
    """Give this host's services a position on each network. Those that have one keep it."""
    positions = {}
    for key in networks:
        members = [name for name in project.members(key) if name in here]
        # Optional services come last, because a high position needs a further slot.
        members.sort(key=lambda name: "profiles" in project.services[name])
        kept = {name: position for name, position in before.get(key, {}).items() if name in members}
        free = itertools.filterfalse(list(kept.values()).__contains__, itertools.count(1))
        positions[key] = {name: kept.get(name) or next(free) for name in members}
    return positions


def link_aliases(project: Project, placement: Placement) -> dict[str, str]:
    """Return the target of each alias whose link crosses hosts; empty if the alias also has another meaning."""
    targets, crossing = {name: {name} for name in project.services}, {}
    for name, service in project.services.items():
        for endpoint in filter(None, (service.get("networks") or {}).values()):
            for alias in endpoint.get("aliases", ()):
                targets.setdefault(alias, set()).add(name)
        for target, _, alias in (link.partition(":") for link in service.get("links", ())):
            targets.setdefault(alias, set()).add(target)
            if alias not in ("", target) and placement.get(target) != placement[name]:
                crossing[alias] = target
    return {alias: target if len(targets[alias]) == 1 else "" for alias, target in crossing.items()}


def own_services(project: Project, applied: Applied, networks: Collection[str]) -> dict[str, Fields]:
    """Return the overrides of this host's services, given the keys of the converted networks."""
    overrides: dict[str, Fields] = {}
    links = link_aliases(project, applied.placement)
    for name in (name for name, hosts in applied.placement.items() if applied.host in hosts):
        # Naming only some networks could take the service off the default one.
        endpoints: dict[str, dict[str, Any]] = {key: {} for key in project.networks_of(name)}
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
    """Return the overrides with which Compose neither starts, pulls nor builds the services of other hosts."""
    here = [name for name, hosts in applied.placement.items() if applied.host in hosts]
    builders = [project.builder(name) for name in here]
    for service in project.services.values():
        contexts = service.get("build", {}).get("additional_contexts", {})
        builders += (context.removeprefix("service:") for context in contexts.values())
    overrides: dict[str, Fields] = {}
    for name in (name for name in project.services if name not in here):
        fields: dict[str, object] = {"scale": 0, "deploy": {"replicas": 0}, "network_mode": "none"}
        if name not in builders:
            # The error of `docker compose run` then names the host.
            image = f"runs-on-{_slug(applied.placement[name][0])}.invalid/{_slug(name)}"
            fields |= {"image": image, "pull_policy": "never", "build": RESET}
        overrides[name] = fields | dict.fromkeys(LOCAL_KEYS, RESET)
    return overrides


def _slug(name: str) -> str:
    return "-".join(re.findall("[a-z0-9]+", name.lower()[:50])) or "other"
