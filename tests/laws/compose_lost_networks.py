"""Runs the agent's real `LostNetworks` against the Docker of a modelled machine (`compose_machine.py`)."""

import contextlib
from pathlib import Path

from adapters.agent.runtimes.docker.lost_networks import LostNetworks
from adapters.shared.docker.container import DockerContainer, Json, parse_container
from adapters.shared.docker.networks import Join
from tests.laws.compose_model import NETWORK
lazy from tests.laws.compose_machine import Instance, Machine


class _Docker:
    """The requests that `LostNetworks` sends. None of them waits."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    async def container(self, ident: str) -> DockerContainer:
        return _inspected(self._instance(ident))

    async def network(self, ident: str) -> Json | None:
        network = self._machine.network
        return {"Id": ident, "Name": NETWORK} if network and network.id == ident else None

    async def connect(self, ident: str, _network: str, _settings: Json) -> None:
        self._instance(ident).has_lost_network = False

    def _instance(self, ident: str) -> Instance:
        return next(container for container in self._machine.by_service.values() if container.id == ident)


class ModelledLostNetworks(LostNetworks):
    """Its file is on the machine's disk, which outlasts the agent."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        super().__init__(_Docker(machine), Path(), lambda *_: None)

    def note(self, container: Instance, *, is_refused: bool) -> None:
        """Take the outcome of a `Join`."""
        join = Join(container.endpoint, container.network_id, NETWORK, True, "", "", container.id)
        if is_refused:
            self.refused(join, _inspected(container))
        else:
            self.joined(join)

    def restore(self, ident: str) -> None:
        with contextlib.suppress(StopIteration):
            self.reconnect(ident).send(None)
            raise AssertionError("a request to the modelled Docker waits")

    def _load(self) -> dict[str, dict[str, Json]]:
        return self._machine.refused_endpoints

    def _store(self) -> None:
        """The machine has the same dictionary."""


def _inspected(container: Instance) -> DockerContainer:
    networks = {} if container.has_lost_network else {NETWORK: {"NetworkID": container.network_id}}
    return parse_container({"Id": container.id, "NetworkSettings": {"Networks": networks}})
