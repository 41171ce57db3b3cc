"""Simulates `weave service` and `weave expose` with `--network`. `sim.faults.services` binds and removes services."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.effects import Answer, Ok
from core.events import CommandReceived, ExposeOnNetwork, HideFromNetwork, ServiceSet
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.services import ALL_HOSTS, name_of
from sim.faults.docker_plugin import NETWORKS
from sim.faults.generator import GeneratorContext
from sim.faults.services import BindService, RemoveService, has_few_hosts
from sim.simulation import Simulation
from sim.world.endpoint_checks import EXTERNAL_SERVER

FIRST_SERVICE, SERVICES_MAX = 1_000, 8
"""The numbers of these services are above those of the services on `weave`."""
EVERYWHERE, HIDDEN = 0.4, 0.4
"""Probabilities that a service listens on all hosts, and that a change of an exposure ends it."""


@dataclass(frozen=True, slots=True)
class ServeOnNetwork(HostAction):
    """`weave service export --network` for one container, or `weave service import --network`."""

    service: int
    """The number of the service, which determines its name and its port."""
    network: str
    target: str = ""
    """The container of an export, on any host; empty for an import of an external server."""
    is_everywhere: bool = False
    """Whether all hosts serve it, instead of only this one."""
    keeps_client_address: bool | None = False
    """As in `Export`. The step is also skipped for an import, unless this is False."""
    tone = ActionCategory.USE
    phrases = ("a service is created on a Docker network", "{} services are created on Docker networks")

    def apply(self, simulation: Simulation) -> bool:
        host, name, services = simulation.world.hosts[self.host], name_of(self.service), simulation.expected.services
        if host.replica is None or not host.config.datapath:
            return False
        keeps = self.keeps_client_address
        can_keep = bool(self.target) and (not self.is_everywhere or has_few_hosts(simulation))
        if keeps is not False and not can_keep:
            return False
        listener = ALL_HOSTS if self.is_everywhere else host.config.peer
        mode = services.default_mode(self.service, listener) if keeps is None else keeps
        if mode is None:
            return False
        if not services.record_request(host.index, self.service, self.target, self.network, listener=listener):
            return False
        services.record_mode(self.service, keeps_client_address=mode)
        simulation.has_named_networks = True
        kind, target = ("export", self.target) if self.target else ("import", EXTERNAL_SERVER)
        port, hosts = str(services.port_of(self.service)), ("all",) if self.is_everywhere else ()
        command = ServiceSet(
            name, kind, port, hosts, (f"{target}:80",), network=self.network, keeps_client_address=keeps
        )
        simulation.command(host, name, "set-service", command)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{'export' if self.target else 'import'} s{self.service} on {self.network}"


@dataclass(frozen=True, slots=True)
class SetNetworkExposure(HostAction):
    """`weave expose --network`, or `weave hide --network`."""

    network: str
    is_exposed: bool = True
    tone = ActionCategory.USE
    phrases = ("a host's exposure on a Docker network changes", "exposures on Docker networks change {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, exposures = simulation.world.hosts[self.host], simulation.expected.services.exposures
        key, user = (host.index, self.network), f"exposure on {self.network}"
        if host.replica is None or not host.config.datapath or simulation.expected.is_busy(host.index, user):
            return False

        def answered(answer: Answer | None) -> None:
            is_latest = not simulation.expected.is_busy(host.index, user)
            if answer is not None and isinstance(answer.reply, Ok) and is_latest:
                exposures[key] = self.is_exposed

        simulation.has_named_networks, exposures[key] = True, None
        request = simulation.new_request(host, user, "operate")
        simulation.on_reply[host.index, request] = answered
        command = ExposeOnNetwork(self.network) if self.is_exposed else HideFromNetwork(self.network)
        simulation.world.apply(host, CommandReceived(request, command))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{'expose' if self.is_exposed else 'hide'} --network {self.network}"


def changes(context: GeneratorContext) -> Iterator[Action]:
    """Create, bind or remove a service on a named network, or change a host's exposure on one."""
    host, entropy = context.host(), context.entropy
    if host is None:
        return
    index, network = HostIndex(host.index), entropy.choice(NETWORKS)
    users = (user for users in context.simulation.expected.users for user in users.values())
    containers = [user.container for user in users if user.network == network]
    # A container of another network, or one that does not exist yet, must get no connections.
    container = entropy.choice(containers or [f"n{context.count('network container') + entropy.randint(0, 1)}"])
    own = [
        (number, promised)
        for number, promised in context.simulation.expected.services.sure()
        if promised.network and promised.host == host.index and not promised.is_gone
    ]
    choices: list[Action] = [SetNetworkExposure(index, network, entropy.random() >= HIDDEN)]
    if context.count("network service") < SERVICES_MAX:
        number, is_everywhere = FIRST_SERVICE + context.count("network service"), entropy.random() < EVERYWHERE
        choices += (ServeOnNetwork(index, number, network, target, is_everywhere) for target in (container, ""))
    for number, promised in own:
        choices.append(RemoveService(index, number))
        if promised.container:
            choices.append(BindService(index, number, container))
    action = entropy.choice(choices)
    if isinstance(action, ServeOnNetwork):
        context.next("network service")
    yield action
