"""Checks I13: once faults have ended, services lead where they should.

On every host that has the port of a service, the port leads to all endpoints of the service that answer (of very many,
to as many as there is room for), and to nothing else. A removed service has no port anywhere.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.causes import Cause
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord, NameRecord
from core.kernel.nat_objects import Services
from core.kernel.objects import EndpointAddress
from core.replica import Replica
from core.services.listeners import TARGETS_MAX
from core.types import Address, address_text
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import TOGETHER

Places = dict[tuple[str, int], None]


def unfinished(simulation: Simulation, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
    """Say at which hosts services are not yet as promised."""
    book = simulation.expected.services
    present = {host.index: None for host, _ in replicas}
    for number, promised in book.sure():
        if promised.host not in present:
            # Nobody else may have heard of it.
            continue
        expected = dict.fromkeys(
            place for host, replica in replicas for place in _meant(host, replica, promised.container)
        )
        for host, replica in replicas:
            service = next((item for item in replica.services.describe() if item.name == f"s{number}"), None)
            found = _led_to(host, book.port_of(number))
            if promised.is_gone:
                if service is not None or found:
                    yield f"service s{number} was removed, but {host.name} still has it"
                continue
            if service is None:
                yield f"{host.name} does not know service s{number}"
                continue
            if service.hosts and host.config.peer not in service.hosts:
                expected_here: Places = {}
            elif not expected:
                # Endpoints at hosts that stay away may still be tried when there are no others.
                continue
            else:
                expected_here = expected
            if not _is_complete(found, expected_here):
                yield f"service s{number} on {host.name} forwards to {sorted(found)}, not {sorted(expected_here)}"


def _is_complete(found: Places, expected: Places) -> bool:
    """Say whether all endpoints are led to; of very many, as many as a host can."""
    count = 0
    for is_six in (False, True):
        family = sum((":" in address) == is_six for address, _ in expected)
        count += min(family, TARGETS_MAX)
    return len(found) == count and all(place in expected for place in found)


def _meant(host: Host, replica: Replica, container: str) -> Iterator[tuple[str, int]]:
    """Yield where containers of a host answer: one at all its addresses, or all that are called alike where they are.

    Their own agent says which these are: of whom it has attached nobody may have been told.
    """
    facts, me = replica.facts, host.config.peer
    if container:
        of_it = [record for key, record in facts.of(me, AttachmentRecord) if read_attachment_key(key)[0] == container]
        places = [(container, text.partition("/")[0]) for record in of_it for text in record.addresses]
    else:
        together = (record for _, record in facts.of(me, NameRecord) if record.name == TOGETHER)
        names = [record for record in together if record.why.cause is Cause.ATTACH]
        places = [(record.container, address_text(Address(record.address))) for record in names]
    for who, address in places:
        # Another container here may have taken the address over.
        holders = {item.container: None for item in host.kernel.using(address) if isinstance(item, EndpointAddress)}
        if who not in host.sick and who in holders:
            yield address, 80


def _led_to(host: Host, port: int) -> Places:
    found: Places = {}
    for item in host.kernel.observe():
        for listener in item.listeners if isinstance(item, Services) else ():
            if listener.port == port:
                found.update(dict.fromkeys(listener.targets))
    return found
