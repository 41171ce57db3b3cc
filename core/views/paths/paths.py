"""The one model of a connection's path: whether A reaches B, on which network, and as which address.

`Paths.judge` gives the whole verdict: first the obstacles, and then NAT and the policies. `weave why A B:PORT` and
`weave why PROJECT` ask it. A view chooses the ends and the ports, and words the result. It evaluates no policy, and
knows no rule about networks or NAT; `tests/arch/house_rules.py` checks its imports. A new rule belongs in one of these
places:

    A rule about                                          Its home
    which containers share a network                      `known_containers`
    what fails without any policy: states, names, routes  `obstacles`
    the interface through which a connection leaves       `PolicyChecks`
    published ports, exports and imports                  `HostPorts`
    the address from which a host forwards a client       `core.services.return_paths.masqueraded_as`
    the policies at one interface                         `InterfaceChecks`
    the addresses and ports that represent all others     `core.policy.samples`, `core.policy.outside`
    the connections that a project needs                  `core.views.why.dependencies`

If a verdict comes to depend on a further property of a container, add it to `groups`.

These views use only a part of the model:

* The report of `weave policy apply` asks `Paths.policy_outcome`, which omits the obstacles. It pairs only containers
  that share a network, and resolves no names, so the remaining obstacles are states, such as a paused container or an
  unreachable host. A policy outlasts them, and with them the report would print an all-clear for a later cut.
* The policy panel of the web UI and the previews of `weave reset` and `weave rmpeer` ask the same about all pairs of
  containers, through `reachability`. A preview is often about a dead host, whose state would hide everything else.
* The notes of `weave service ls` (`core.services.blocking_policies`) are built before a snapshot exists, so they cannot
  ask `Paths`. They share `masqueraded_as` and the samples.
"""

from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from functools import cached_property
from typing import NamedTuple

from core.attach.exposure import host_addresses, open_subnets
from core.dns.resolution import Resolution
from core.ordered_set import OrderedSet
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.explain import Port
from core.policy.model import Rule
from core.policy.outside import overlay_ranges
from core.policy.samples import port_ranges, rules_for
from core.services.status import ServiceStatus
from core.types import Address, Cidr, PeerName, Subnet, address_of, address_text, is_v4
from core.views.containers import host_states, routed_states
from core.views.paths.host_ports import NO_HOST, HostIndex, HostPorts
from core.views.paths.interface_checks import InterfaceChecks
from core.views.paths.known_containers import KnownContainer, known_containers
from core.views.paths.obstacles import Obstacle, Path, first_obstacle
from core.views.paths.policy_checks import PolicyChecks
from core.views.paths.verdict import Outcome, Verdict
from core.views.snapshot import Snapshot
from core.wording.peer_names import PeerLabels


class Judgement(NamedTuple):
    """The whole verdict on some paths."""

    obstacle: Obstacle | None
    """The earliest on any of the paths."""
    verdicts: list[Verdict]
    """Those of the policies, for each path and within it for each port; empty if there is an obstacle."""


class Paths:
    """The containers and hosts of a snapshot, for any number of queries. O(all facts) to create."""

    def __init__(self, snapshot: Snapshot, resolvers: Sequence[str] = (), gateway_bridge: Cidr | None = None) -> None:
        """No fact has the DNS servers of this host's Docker containers, or its address on `docker_gwbridge`."""
        self.snapshot = snapshot
        self.hosts = routed_states(snapshot.reported, host_states(snapshot.reported, snapshot.facts))
        self.labels = PeerLabels(snapshot.context)
        self.containers = known_containers(snapshot.context)
        # An address means its owner, not a sidecar, and preferably a local one.
        owners = (it for it in reversed(self.containers) if it.record is None or it.record.holders)
        self.owners = {cidr.address: it for it in owners for cidr in it.interfaces}
        self._resolvers = tuple(map(address_of, resolvers))
        self._gateway_bridge = gateway_bridge
        self._index = HostIndex(snapshot.facts, self.containers)

    def under(self, tables: Tables) -> Paths:
        """Return the same network under other policies."""
        other = copy(self)
        other.snapshot = replace(self.snapshot, policy=replace(self.snapshot.policy, tables=tables, known={}))
        return other

    def at(self, *addresses: Address) -> list[KnownContainer]:
        """Return the containers with some addresses. Each keeps only those among its interfaces."""
        found: dict[tuple[str, str], KnownContainer] = {}
        for address in addresses:
            external = {Cidr(address, 32 if is_v4(address) else 128): ""}
            owner = self.owners.get(address, KnownContainer(PeerName(""), address_text(address), interfaces=external))
            container = found.setdefault((owner.peer, owner.name), replace(owner, interfaces={}))
            container.interfaces |= {cidr: name for cidr, name in owner.interfaces.items() if cidr.address == address}
        return list(found.values())

    def host_at(self, address: Address) -> PeerName:
        """Return a host that has an address outside the overlay, or an empty name."""
        return self._index.owners.get(address, NO_HOST)

    def path(
        self, source: KnownContainer, target: KnownContainer, name: str = "", resolution: Resolution | None = None
    ) -> Path:
        """Return the path to a target, which the user may have called by a name."""
        subnets = [cidr.subnet for cidr in host_addresses(self.snapshot.facts, source.peer)]
        bridge = self._gateway_bridge if source.peer == self.snapshot.context.me else None
        return Path(source, target, name, resolution, self.hosts, self.labels, subnets, bridge)

    def between(self, source: KnownContainer, target: KnownContainer, name: str = "") -> list[Path]:
        """Return a path for each network that two containers share, the overlay's first."""
        ends = [replace(target, interfaces={it: net}) for it, net in target.interfaces.items() if source.reaches(it)]
        ends += (replace(target, interfaces={}, bridges=(it,)) for it in source.shared_bridges(target))
        return [self.path(source, end, name) for end in ends]

    def ports(self, source: KnownContainer, target: KnownContainer, *others: Paths) -> list[Port]:
        """Return ports that represent all others between two ends, also under the policies of `others`."""
        rules: list[Rule] = []
        for state in (self, *others):
            rules += state.rules(source, is_into=False)
            rules += state.rules(target, is_into=True)
        single = [(port.protocol, port.number) for port in target.exposed]
        if workload := self.workload(target):
            single += ((protocol, number) for _name, protocol, number in workload.ports)
        return list(port_ranges(rules, single))

    @cached_property
    def manual_subnets(self) -> list[Subnet]:
        """The subnets of containers that lie outside the configured ranges. No address in them is external."""
        ranges = overlay_ranges(self.snapshot.context.config)
        subnets = OrderedSet(cidr.subnet for it in self.containers for cidr in it.interfaces)
        return [it for it in subnets if not any(part.lo <= it.lo and it.hi <= part.hi for part in ranges)]

    def judge(self, paths: Sequence[Path], ports: Sequence[Port] = ()) -> Judgement:
        """Return the whole verdict on the paths to the replicas of a target. Raises: AmbiguousTarget."""
        if obstacle := first_obstacle(paths):
            return Judgement(obstacle, [])
        return Judgement(None, [self._follow(path, port) for path in paths for port in ports])

    def policy_outcome(self, path: Path, port: Port) -> Outcome:
        """Return the outcome on a path once both of its ends are running. Raises: AmbiguousTarget."""
        return self._follow(path, port).outcome

    def external_names(self, container: KnownContainer) -> Outcome:
        """Return whether a container may resolve external names."""
        return InterfaceChecks(self.snapshot).external_names(container.network_owner).outcome

    def gateways(self, path: Path, port: Port) -> list[PeerName] | None:
        """Return the hosts that can route an external client to a container; None if the path needs no such host."""
        source, target, facts = path.source, path.target, self.snapshot.facts
        host_ports = HostPorts(self.snapshot, self._index, source, port)
        if host_ports.sender or not target.is_container:
            return None
        if not path.is_by_address and host_ports.published_by(target, source.addresses[0]):
            return None
        # Subnet isolation drops what a host routes from an enclosing subnet, so the subnets must be equal.
        subnets = [subnet for subnet in target.subnets if is_v4(subnet.lo) == is_v4(source.addresses[0])]
        return [peer for peer in facts.peers() if any(subnet in subnets for subnet in open_subnets(facts, peer))]

    def export_at(self, path: Path, port: Port) -> ServiceStatus | None:
        """Return the export at the end of a path to a host. Raises: AmbiguousTarget."""
        if path.target.is_container or not path.source.interfaces:
            return None
        return HostPorts(self.snapshot, self._index, path.source, port).export_at(path.addresses()[1])

    def workload(self, container: KnownContainer) -> Workload | None:
        """Return a container as policies see it."""
        return container.network_owner.workload(self.snapshot.policy.tables)

    def rules(self, container: KnownContainer, *, is_into: bool) -> list[Rule]:
        """Return the rules that apply to a container."""
        return rules_for(self.snapshot.policy.tables, self.workload(container), is_into=is_into)

    def _follow(self, path: Path, port: Port) -> Verdict:
        """Follow a connection through NAT and the policies."""
        return PolicyChecks(self.snapshot, self._index, path, port).explain(self._resolvers)
