"""Warns about the containers of this host whose MTU differs from the network's, for the list of problems.

A switch drops an oversized frame without an ICMP error, and the sender of a multicast or broadcast datagram cannot
adapt to its receivers. A smaller MTU therefore loses frames, like a larger one.
"""

from collections.abc import Iterator

from core.containers.index import by_holder
from core.defaults import MTU_MIN_IPV6
from core.facts.index import FactIndex
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.views.status import Status
from core.views.topology_map.container_names import ContainerNames
from core.wording.lists import abridged_set


def mtu_problems(status: Status, facts: FactIndex) -> Iterator[ReportedProblem]:
    """Yield a warning for each MTU that differs. O(containers) if there is one."""
    if not status.mtu_mismatches:
        return
    peer, records, names = status.config.peer, by_holder(facts), ContainerNames(status, facts)
    groups: dict[tuple[int, int], dict[str, None]] = {}
    for item in status.mtu_mismatches:
        record = records.get((peer, item.container))
        known_name = status.workloads.get(item.container) if record is None else record.name
        name = known_name or names.name_of(peer, item.container) or item.container
        groups.setdefault((item.mtu, item.network_mtu), {})[name] = None
    for (mtu, network_mtu), containers in sorted(groups.items()):
        yield _problem(list(containers), mtu, network_mtu)


def _problem(names: list[str], mtu: int, network_mtu: int) -> ReportedProblem:
    containers = abridged_set(names)
    lost = "sent from" if mtu > network_mtu else "sent to"
    text = (
        f"the MTU is {mtu} in {containers}, but {network_mtu} on the network: large frames that are {lost} there "
        "may be lost, such as multicast and broadcast datagrams"
    )
    advice = "remove any MTU setting from each container and from its CNI or Podman network, and restart the container"
    if MTU_MIN_IPV6 <= mtu < network_mtu:
        advice += f"; or run 'weave set --mtu {mtu}' on all hosts"
    return warning(Problem.CONTAINER_MTU, "MTU", text, advice, subject=str(mtu))
