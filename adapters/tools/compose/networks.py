"""Decides which of a project's networks must be replaced, and what that means for containers. It performs no I/O."""

import shlex
from collections.abc import Collection, Iterator, Mapping

from adapters.shared.docker.networks import DRIVERS, NAMED_DRIVER, has_multicast
from adapters.tools.compose.config import Fields
from adapters.tools.compose.override import NO_IPAM
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation

OWN_SETTINGS = {"driver": NAMED_DRIVER, "ipam.driver": NO_IPAM}
"""What a conversion sets."""


def replaced(project: Project, converted: Collection[str], situation: Situation) -> list[str]:
    """Return the names of the existing networks that have the wrong driver, or multicast against the user's files.

    `converted` has the keys of the converted ones. Older versions of Compose would keep a network with other options.
    """
    names = []
    for key, network in project.networks.items():
        existing = situation.networks.get(network.name)
        is_wanted = key in converted or network.driver == NAMED_DRIVER
        if not existing or network.is_external:
            continue
        options = project.config["networks"][key].get("driver_opts") or {}
        loses_multicast = is_wanted and has_multicast(existing.options) and not has_multicast(options)
        if (existing.driver == NAMED_DRIVER) != is_wanted or loses_multicast:
            names.append(network.name)
    return names


def spanning(project: Project, converted: Collection[str], situation: Situation) -> list[str]:
    """Return the keys of the networks that will have one of our drivers."""
    keys = []
    for key, network in project.networks.items():
        existing = situation.networks.get(network.name)
        driver = existing.driver if existing and network.is_external else network.driver
        if key in converted or driver in DRIVERS:
            keys.append(key)
    return keys


def outdated(project: Project, here: Collection[str], old_networks: Collection[str], situation: Situation) -> list[str]:
    """Return the services with a container on a network that is or was replaced, and their sidecars."""
    current_ids = [network.id for name, network in situation.networks.items() if name not in old_networks]
    affected = {
        project.service_of(container)
        for container in situation.containers
        for name, endpoint in container.networks.items()
        if name in old_networks or endpoint.network_id not in ("", *current_ids)
    }
    present = [name for name in here if project.containers_of(name, situation.containers)]
    return [name for name in present if affected & {name, *project.owners(name)}]


def strangers(
    project: Project, old_networks: Collection[str], removed: Collection[str], situation: Situation
) -> Iterator[str]:
    """Yield why a network cannot be replaced, given the names of the containers that are removed first."""
    for name in old_networks:
        users = (it for it in situation.containers if name in it.networks and it.name not in removed)
        if others := listed(user.name for user in users if project.service_of(user) not in project.services):
            yield (
                f"network {name} must be recreated, but is used by containers that are no service of {project.name}: "
                f"{others}; run 'docker network disconnect {shlex.quote(name)} CONTAINER' for each, repeat this "
                "command, and connect them again"
            )


def foreign(
    project: Project, services: Collection[str], old_networks: Collection[str], situation: Situation
) -> Iterator[str]:
    """Yield why Compose would reject a network that these services use: something else has created it."""
    for key, network in project.networks.items():
        existing = situation.networks.get(network.name)
        if not existing or network.is_external or network.name in old_networks or existing.compose_key in (None, key):
            continue
        if any(member in services for member in project.members(key)):
            yield (
                f"the network {network.name} exists on this host, but {project.name} has not created it, so Compose "
                f"would fail: declare it with 'external: true' in the Compose file on all hosts, or, if nothing uses "
                f"it, remove it: docker network rm {shlex.quote(network.name)}"
            )


def dropped_settings(project: Project, situation: Situation) -> Iterator[str]:
    """Yield `SETTING of the network KEY` for what `weave.yaml` has now, but neither we nor the user's files set."""
    for key, fields in situation.stored_networks.items():
        if key not in project.networks:
            continue
        kept = _settings(project.config["networks"][key]) | OWN_SETTINGS
        for name, value in _settings(fields or {}).items():
            # A variable is how the user's own file spells the value.
            if value != kept.get(name, "false") and "$" not in value:
                yield f"{name} of the network {key}"


def _settings(fields: Fields, prefix: str = "") -> dict[str, str]:
    """Flatten nested settings to strings, which is how `weave.yaml` is read."""
    settings: dict[str, str] = {}
    for key, value in fields.items():
        if isinstance(value, Mapping):
            settings |= _settings(value, f"{prefix}{key}.")
        elif value is not None:
            settings[f"{prefix}{key}"] = str(value).lower() if isinstance(value, bool) else str(value)
    return settings
