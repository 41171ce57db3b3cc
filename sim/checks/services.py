"""Checks that simulated load-balanced ports (services) forward to their backends after faults end (invariant I13).

The rules of I39 then hold without any delay. In addition, every host knows exactly the services that were not removed,
and no port forwards to anything but the containers that its service names.
"""

from collections.abc import Iterator

from core.kernel.objects import ContainerAddress
from core.replica import Replica
from sim.checks.deadlines import Conditions
from sim.checks.service_availability import RULES, installed_targets, ports
from sim.expected.services import Promised, name_of
from sim.world.host import Host


def unfinished(conditions: Conditions, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Yield a problem for each host whose services differ from the expected state."""
    for rule in RULES:
        yield from (f"I13: {problem}" for problem in rule.problems(conditions))
    yield from _unready_targets(conditions)
    hosts = [host for host, _ in replicas]
    simulation = conditions.simulation
    has_lost_peers = len(hosts) < len(simulation.world.hosts) or bool(simulation.former_names)
    for number, promised in conditions.simulation.expected.services.sure():
        # `joined` checks named networks. The service of a host that stays down may never have reached another.
        if promised.network or all(host.index != promised.host for host in hosts):
            continue
        for host, replica in replicas:
            is_known = any(item.name == name_of(number) for item in replica.services.describe())
            if is_known == promised.is_gone:
                yield f"I13: {host.name} {'still has' if is_known else 'does not know'} service {name_of(number)}"
            targets = installed_targets(host, conditions.simulation.expected.services.port_of(number))
            others = [address for address, _ in targets if not _is_named(address, promised, hosts)]
            # Without any endpoint, those of peers that stay unreachable may still be tried.
            may_try_others = len(others) == len(targets) and has_lost_peers
            if others and not may_try_others:
                yield f"I13: service {name_of(number)} on {host.name} forwards to {others}, which it does not name"


def _unready_targets(conditions: Conditions) -> Iterator[str]:
    """Containers that are not ready count only if none is."""
    for port in ports(conditions):
        for endpoint in port.endpoints if port.healthy else ():
            if not endpoint.is_ready and endpoint.address in port.targets:
                yield f"I13: {port.title} forwards to {endpoint.address}, which is not ready"


def _is_named(address: str, promised: Promised, hosts: list[Host]) -> bool:
    """Return whether an address is on the service's container, or on any if it names them all."""
    holders = (item for host in hosts for item in host.kernel.using(address) if isinstance(item, ContainerAddress))
    return any(promised.container in ("", holder.container) for holder in holders)
