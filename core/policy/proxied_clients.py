"""Finds the published ports that a rule for 127.0.0.1 opens to more clients than its author can have meant.

On Docker's bridges, every client that Docker's userland proxy relays counts as that address (`core.policy.coverage`).
"""

from collections.abc import Iterator

from core.containers.index import all_containers
from core.containers.published_ports import is_loopback, published_ports
from core.facts.index import FactIndex
from core.facts.types import ContainerRecord
from core.policy.bypass import workload_in
from core.policy.compiler import Tables
from core.policy.coverage import PROXY_ADDRESS
from core.policy.explain import admits
from core.policy.model import PROTOCOLS
from core.policy.outside import ANY_CLIENT
from core.types import PeerName


def open_to_proxy(facts: FactIndex, tables: Tables) -> Iterator[tuple[PeerName, ContainerRecord, str]]:
    """Yield the containers of all hosts with each such port, as `80/tcp`. O(containers)."""
    for peer, _, record in all_containers(facts) if tables.policies else ():
        workload = workload_in(tables, peer, record) if record.published else None
        if workload is None or not tables.covers(workload, is_into=True):
            continue
        bindings = (binding for binding in published_ports(record.published) if not is_loopback(binding.address))
        for number, protocol in dict.fromkeys((binding.port, binding.protocol) for binding in bindings):
            port = (PROTOCOLS[protocol.upper()], number)
            # A port that admits any client is meant to be open to all.
            if admits(tables, workload, PROXY_ADDRESS, *port) and not admits(tables, workload, ANY_CLIENT, *port):
                yield peer, record, f"{number}/{protocol}"
