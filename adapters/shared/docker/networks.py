"""Reads what Docker reports about a network. The CLI imports this module, so it uses only the standard library."""

from __future__ import annotations

from collections.abc import Collection

from adapters.shared.docker.container import Json
from core.defaults import DOCKER_DRIVER, DOCKER_MESH_DRIVER

DRIVERS = (DOCKER_DRIVER, DOCKER_MESH_DRIVER)


def is_ours(network: Json, drivers: Collection[str] = DRIVERS) -> bool:
    """Return whether a network, as Docker lists or inspects it, uses the plugin."""
    return network.get("Driver") in drivers
