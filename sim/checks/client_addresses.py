"""Checks the simulator's invariant I45: an export that keeps the client's address never masquerades or misroutes.

Users' commands say which exports keep it, and the return paths are those that the containers of the world
have. I39 checks that such an export does use the endpoints whose paths can work.
"""

from collections.abc import Iterator

from core.kernel.nat_objects import Listener
from sim.checks.deadlines import Conditions, Rule
from sim.checks.service_availability import Endpoint, informed_hosts, ports
from sim.expected.services import name_of
from sim.world.host import Host


def nothing_falls_back(conditions: Conditions) -> Iterator[str]:
    """No fault excuses masquerading, or an endpoint that is used before it has had a return path."""
    world, services = conditions.simulation.world, conditions.simulation.expected.services
    for number in (number for number, modes in services.modes.items() if True in modes):
        for host in world.hosts:
            for listener in _listeners(host, services.port_of(number)):
                title = f"service {name_of(number)} on {host.name}"
                if not listener.keeps_client_address and False not in services.modes[number]:
                    yield f"{title} masquerades its clients"
                for address, _ in listener.targets if listener.keeps_client_address else ():
                    if (address, host.config.peer) not in world.return_paths.ever_worked:
                        yield f"{title} forwards to {address}, which has never had a return path"


def the_option_takes_effect(conditions: Conditions) -> Iterator[str]:
    """An export follows its latest definition, whether that has named a mode or not."""
    services = conditions.simulation.expected.services
    for number, promised, informed in informed_hosts(conditions):
        for host in informed if not promised.is_gone else ():
            for listener in _listeners(host, services.port_of(number)):
                if listener.keeps_client_address != promised.keeps_client_address:
                    verb = "masquerades" if promised.keeps_client_address else "does not masquerade"
                    yield f"service {name_of(number)} on {host.name} {verb} its clients"


def replies_return(conditions: Conditions) -> Iterator[str]:
    """An endpoint gets connections only while its replies go to an address of the exporting host."""
    if not any(True in modes for modes in conditions.simulation.expected.services.modes.values()):
        return
    for port in ports(conditions):
        for endpoint in port.endpoints if port.keeps_client_address else ():
            if endpoint.address in port.targets and not _replies_through(endpoint, port.host):
                yield f"{port.title} forwards to {endpoint.address}, whose replies do not return through it"


RULES = (
    Rule("I45", nothing_falls_back, deadline_s=0),
    # The deadlines are those of I39, on one host and over a working path.
    Rule("I45", the_option_takes_effect, deadline_s=15),
    Rule("I45", replies_return, deadline_s=35),
)


def _listeners(host: Host, port: int) -> Iterator[Listener]:
    return (listener for listener in host.kernel.listeners() if listener.port == port)


def _replies_through(endpoint: Endpoint, exporting: Host) -> bool:
    gateway = endpoint.host.return_paths.get(endpoint.netns, {}).get((endpoint.address, exporting.config.peer))
    is_current = any(item.cidr.partition("/")[0] == gateway for item in exporting.kernel.exposed())
    return is_current and endpoint.netns not in endpoint.host.diverted
