"""An in-memory fake of a host's Linux kernel, which replaces the agent's real kernel driver (`datapath/`).

It stores the objects that the agent configures, such as interfaces, addresses and tunnels, as well as the entries that
the eBPF programs learn and the changes that other programs make. `packets` uses this state to forward simulated frames.
`tests/kernel/test_driver_contract.py` runs the same tests against the fake and the real driver.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from core.kernel.anti_spoofing import ReservedMacs
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.nat_objects import BridgeAddress, Listener, Services
from core.kernel.objects import (
    SLEEVE,
    Bridge,
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    DirectedArp,
    DnsPort,
    Done,
    EspAssociation,
    Identity,
    KernelObject,
    LibnetworkVeth,
    NextHop,
    Op,
    OpResult,
    OverlayFirewall,
    PlaintextPeer,
    Refused,
    RetryLater,
    Tap,
    Tunnel,
    Unchanged,
    Verb,
    VxlanPort,
)
from core.kernel.pair_mtus import PairMtus, following
from core.kernel.plan import attachment_of, changes_policy, creation_order, removed_together_with
from core.kernel.policy_objects import UNCOVERED, Coverage, PolicyChange, PolicyEntry, PolicyPort, PolicyTables
from core.kernel.policy_objects import Key as EntryKey
from core.kernel.reconciler import KnownObjects
from core.kernel.scope import EVERYTHING, Part
from core.kernel.subnets import FREE, IsolatedSubnet
from core.ordered_set import OrderedSet
from core.types import Address, PeerName
from sim.world.ipsec_model import VxlanRules, vxlan_rules_of
from sim.world.packet_filter import PacketFilter
from sim.world.packets import Branch, EndpointId, Exit, PacketTrace, Place, Plug, Tables
from sim.world.runtime_owned import InnerObject, RuntimeOwnedEnd

RETRY_MS = 100
LOAD_BYTES = 1 << 20
"""Traffic that each security association is credited with between two dumps, because symbolic frames have no size."""
Key = tuple[str, ...]


class FakeKernel:
    """Holds managed and foreign objects, and executes operations on the managed ones only."""

    def __init__(
        self, foreign: Iterable[KernelObject] = (), fail: Callable[[Op], OpResult | None] | None = None
    ) -> None:
        """`fail` is called before each operation. If it returns a result, the operation is not executed."""
        self.foreign = tuple(foreign)
        self.fail = fail
        self.macs: dict[str, Place] = {}
        """The MAC addresses that the eBPF programs have learned."""
        self.holders: dict[str, int] = {}
        """The short id of the host of each IPv4 address, learned from ARP; 0 for this host."""
        self.meddled: dict[EndpointId, bool] = {}
        """Attachments with unrepaired out-of-band changes, and whether the agent has seen each change."""
        self.strangers: dict[Address, int] = {}
        """The addresses of foreign machines on the bridge, and the virtual time at which each appeared."""
        self.policy: dict[EntryKey, PolicyEntry] = {}
        """The network policy maps."""
        self.runtime_owned: dict[EndpointId, RuntimeOwnedEnd] = {}
        """The container ends that belong to their runtimes."""
        self.mtus: dict[EndpointId, PairMtus] = {}
        """The MTUs of the pairs whose container end others may configure: Docker's, and those of runtimes."""
        self.secondaries: dict[EndpointId, Coverage] = {}
        """By the interface of each container on Docker's bridge, the directions in which policies apply there."""
        self._objects: dict[Key, KernelObject] = {}
        self._former: dict[PeerName, Tunnel] = {}
        self.answered: OrderedSet[str] = OrderedSet()
        """Sessions whose tunnel the peer has also configured. Only these replace a former tunnel."""
        self._interfaces: dict[Key, int] = {}
        self._without_program: OrderedSet[Key] = OrderedSet()
        self._off_bridge: OrderedSet[Key] = OrderedSet()
        self._last_interface = 0
        self._tables: Tables | None = None
        self._vxlan_rules: VxlanRules | None = None

    # The driver's interface, and queries.

    def observe(self) -> tuple[KernelObject, ...]:
        """Return all managed objects, in creation order."""
        return tuple(sorted(self._objects.values(), key=creation_order))

    def observe_scope(self, part: Part) -> tuple[KernelObject, ...]:
        """Return the managed objects of a part, in creation order."""
        if part.has_policy:
            return (PolicyTables(tuple(self.policy.values())),)
        known = KnownObjects(self._objects.values())
        objects = (item for owner in known.owners(part) for item in known.of(owner))
        return tuple(sorted(objects, key=creation_order))

    def tunnels(self) -> tuple[Tunnel, ...]:
        """Return the tunnels of the sleeve process: the agent's, then former ones that it keeps for a while."""
        return (*(item for item in self._objects.values() if isinstance(item, Tunnel)), *self._former.values())

    def exposed(self) -> tuple[BridgeAddress, ...]:
        """Return the exposed addresses of the host."""
        return tuple(item for item in self._objects.values() if isinstance(item, BridgeAddress))

    def listeners(self) -> tuple[Listener, ...]:
        """Return the ports of services."""
        table = self._objects.get(Services(()).key)
        return table.listeners if isinstance(table, Services) else ()

    def using(self, ip: str) -> tuple[ContainerAddress | BridgeAddress, ...]:
        """Return the addresses of containers and of the host that match an IP address, with any prefix length."""
        items = (item for item in self._objects.values() if isinstance(item, ContainerAddress | BridgeAddress))
        return tuple(item for item in items if item.cidr.partition("/")[0] == ip)

    def dump(self, part: Part = EVERYTHING) -> tuple[KernelObject, ...]:
        """Return the managed objects of a part to the agent, and note that it has seen their out-of-band changes."""
        names = dict.fromkeys(part.interfaces)
        seen = (endpoint for endpoint in self.meddled if part.is_everything or host_ifname(*endpoint) in names)
        self.meddled |= dict.fromkeys(seen, True)
        for key, item in self._objects.items():
            if isinstance(item, EspAssociation):
                self._objects[key] = replace(item, size_bytes=item.size_bytes + LOAD_BYTES)
        return self.observe_scope(part)

    def addresses_of(self, endpoint: EndpointId) -> tuple[str, ...]:
        """Return the addresses on an interface, as CIDRs."""
        if isinstance(pair := self._objects.get(("pair", *endpoint)), LibnetworkVeth):
            return pair.addresses
        items = (item for item in self._objects.values() if isinstance(item, ContainerAddress))
        return tuple(item.cidr for item in items if (item.container, item.ifname) == endpoint)

    def execute(self, op: Op) -> OpResult:
        """Execute one operation."""
        injected = self.fail(op) if self.fail is not None else None
        if injected is not None:
            return injected
        item = op.object
        if isinstance(item, PolicyChange):
            self.policy.update((entry.key, entry) for entry in item.written)
            for entry in item.removed:
                self.policy.pop(entry.key, None)
            return Done()
        if self.is_foreign(item):
            return Refused(f"{' '.join(item.key)} exists and is not ours", "remove or rename it")
        self._tables = None
        result = self._remove(item) if op.verb is Verb.REMOVE else self._ensure(item)
        endpoint = attachment_of(item)
        # A repair may start with removals. The exemption from the checks ends with the first object that is created. A
        # policy change is not a repair.
        is_repair = not changes_policy(op) and not (op.verb is Verb.REMOVE and endpoint and self._is_bare(endpoint))
        if endpoint is not None and self.meddled.get(endpoint) and is_repair:
            del self.meddled[endpoint]
        return result

    def _is_bare(self, endpoint: EndpointId) -> bool:
        """Return whether an endpoint is up without an address."""
        is_up = any(
            isinstance(item, ContainerLinkUp) and attachment_of(item) == endpoint for item in self._objects.values()
        )
        return is_up and not self.addresses_of(endpoint)

    def locks(self) -> VxlanRules:
        """Return the VXLAN firewall and IPsec rules. The result is valid until the next change."""
        self.tables()
        if self._vxlan_rules is None:
            self._vxlan_rules = vxlan_rules_of(self._objects.values())
        return self._vxlan_rules

    def tables(self) -> Tables:
        """Return the forwarding tables. They are valid until the next change, but always show learned entries."""
        if self._tables is None:
            self._tables = self._make_tables()
            self._vxlan_rules = None
        return self._tables

    def learn(self, host: int, trace: PacketTrace) -> None:
        """Store what the eBPF programs learned from a frame. `host` is this host's index in the trace."""
        self.macs.update((mac, entry) for where, mac, entry in trace.learnt if where == host)
        for (where, ip), holder in trace.holders.items():
            if where == host and holder is None:
                self.holders.pop(ip, None)
            elif where == host and holder is not None:
                self.holders[ip] = holder

    # Out-of-band changes.

    def lose(self, item: KernelObject, *, is_held: bool = True) -> None:
        """Delete an object out of band, as an operator would.

        `is_held` is False if no agent is running. Deleting the VXLAN device then also destroys the maps of its
        programs.
        """
        if isinstance(item, InnerObject) and (end := self.runtime_owned.get((item.container, item.ifname))):
            end.delete(item)
            return
        self._tables = None
        endpoint = attachment_of(item)
        if endpoint is not None:
            self.meddled[endpoint] = False
        self._drop(item.key)
        if isinstance(item, VxlanPort) and not is_held:
            self.macs.clear()
            self.holders.clear()
            self.policy.clear()
            for other in tuple(self._objects.values()):
                if isinstance(other, Identity | NextHop | BroadcastTree | DirectedArp | IsolatedSubnet | PolicyPort):
                    self._drop(other.key)
                elif isinstance(other, ContainerVeth | LibnetworkVeth):
                    # Its programs now use maps that the next agent cannot find.
                    self._degrade(replace(other, membership=FREE), self._without_program)

    def add_secondary(self, endpoint: EndpointId) -> KernelObject | None:
        """Connect an interface's container to Docker's bridge; return the object that the monitor then reports."""
        pair = self._objects.get(("pair", *endpoint)) or self._objects.get(("endpoint", *endpoint))
        if pair is None:
            return None
        self.secondaries[endpoint] = UNCOVERED
        port = self._objects.get(("policy", *endpoint))
        if not isinstance(port, PolicyPort) or not any(port.coverage):
            return None
        self._tables = None
        self._objects[port.key] = replace(port, is_intact=False)
        return pair

    def set_container_mtu(self, endpoint: EndpointId, mtu: int) -> None:
        """Set the MTU of a container end that is in `mtus`, as its container or runtime would."""
        self.mtus[endpoint] = mtus = replace(self.mtus[endpoint], container=mtu)
        pair = self._objects.get(("pair", *endpoint)) or self._objects["endpoint", *endpoint]
        assert isinstance(pair, ContainerVeth | LibnetworkVeth), "these are the keys of pairs"
        is_intact = pair.is_intact and following(mtus, pair.mtu) == mtus
        self._objects[pair.key] = replace(pair, is_intact=is_intact, own_mtu=0 if mtu == pair.mtu else mtu)

    def lose_agent(self) -> None:
        """Keep the sleeve process running after the agent's exit. The next agent does not see its tunnels."""
        self._tables = None
        for item in tuple(self._objects.values()):
            if isinstance(item, Tunnel):
                self._former[item.peer] = item
                del self._objects[item.key]

    def end_sleeve(self) -> tuple[Tunnel, ...]:
        """Terminate the sleeve process, and return the tunnels that it had."""
        self._tables = None
        return self._forget_tunnels()

    def unplug(self, endpoint: ContainerVeth) -> None:
        """Remove the host end of a veth pair from the bridge, out of band."""
        self._tables = None
        self._degrade(endpoint, self._off_bridge)

    def leave_behind(self, items: Iterable[KernelObject]) -> None:
        """Add stale objects of an earlier agent."""
        self._tables = None
        for item in sorted(items, key=creation_order):
            if not self.is_foreign(item):
                self._ensure(item)

    def squat(self, item: KernelObject) -> None:
        """Replace a managed object with a foreign one of the same name."""
        self.lose(item)
        self.foreign = (*self.foreign, item)

    def create_partially(self, item: ContainerVeth) -> None:
        """Create a veth pair that is not on the bridge and has no eBPF program, as a failed operation would."""
        if item.key not in self._objects and not self._missing(item) and not self.is_foreign(item):
            self._ensure(item)
            self._degrade(item, self._without_program)
            self.unplug(item)

    def is_foreign(self, item: KernelObject) -> bool:
        """Return whether a foreign object has the name of this one."""
        for other in self.foreign:
            if other.key == item.key:
                return True
            if (
                isinstance(item, ContainerVeth)
                and isinstance(other, ContainerVeth)
                and item.host_ifname == other.host_ifname
            ):
                return True
        return False

    # Implementation.

    def _ensure(self, item: KernelObject) -> OpResult:
        present = self._objects.get(item.key)
        if present == item:
            return Unchanged()
        missing = self._missing(item)
        if missing:
            return RetryLater(RETRY_MS, f"{' '.join(item.key)}: no {missing}")
        if isinstance(present, VxlanPort) and isinstance(item, VxlanPort) and present.port != item.port:
            return Refused(f"{item.name} exists and is not our overlay device", "remove or rename it")
        if isinstance(item, ContainerVeth | LibnetworkVeth):
            self._ensure_pair(item, present)
        if isinstance(item, ContainerVeth):
            item = self._with_owner(item)
        if isinstance(item, LibnetworkVeth) or (isinstance(item, ContainerVeth) and item.is_runtime_owned):
            item = self._with_mtu(item)
        if isinstance(item, InnerObject) and (end := self.runtime_owned.get((item.container, item.ifname))):
            end.create(item)
        if isinstance(item, Tunnel) and isinstance(present, Tunnel) and item.session != present.session:
            is_proved = present.session in self.answered
            self._former[item.peer] = present if is_proved else self._former.get(item.peer, present)
        if isinstance(item, PolicyPort) and (item.container, item.ifname) in self.secondaries:
            self.secondaries[item.container, item.ifname] = item.coverage
        if isinstance(item, OverlayFirewall):
            self._objects.update((trust.key, trust) for trust in map(PlaintextPeer, item.first_trusted))
        self._objects[item.key] = item
        return Done()

    def _ensure_pair(self, item: ContainerVeth | LibnetworkVeth, present: KernelObject | None) -> None:
        self._without_program.discard(item.key)
        self._off_bridge.discard(item.key)
        inner = (item.netns, item.mac) if isinstance(item, ContainerVeth) else None
        if isinstance(present, LibnetworkVeth) or (
            isinstance(present, ContainerVeth) and (present.netns, present.mac) == inner
        ):
            return
        if present is not None:
            self._remove(present)
        self._last_interface += 1
        self._interfaces[item.key] = self._last_interface

    def _with_owner(self, pair: ContainerVeth) -> ContainerVeth:
        """Hand the container end over, if it is its runtime's; return the pair as it is observed."""
        endpoint = (pair.container, pair.ifname)
        if pair.is_runtime_owned:
            self.runtime_owned.setdefault(endpoint, RuntimeOwnedEnd(pair.ifname, pair.mac))
        return replace(pair, is_runtime_owned=endpoint in self.runtime_owned)

    def _with_mtu(self, pair: ContainerVeth | LibnetworkVeth) -> ContainerVeth | LibnetworkVeth:
        """Apply the MTU of a pair whose container end others may configure; return the pair as it is observed."""
        endpoint = (pair.container, pair.ifname)
        present = self.mtus.get(endpoint, PairMtus(pair.mtu, pair.mtu, (pair.mtu,)))
        self.mtus[endpoint] = mtus = following(present, pair.mtu)
        return replace(pair, own_mtu=0 if mtus.container == pair.mtu else mtus.container)

    def _remove(self, item: KernelObject) -> OpResult:
        is_applied = item.key in self._objects
        if (
            is_applied
            and isinstance(item, InnerObject)
            and (end := self.runtime_owned.get((item.container, item.ifname)))
        ):
            end.withdraw(item)
        if isinstance(item, ContainerVeth | LibnetworkVeth):
            # A redirect to the deleted interface would drop the frame.
            gone = self._interfaces.get(item.key, 0)
            for mac in [mac for mac, entry in self.macs.items() if not entry.peer and entry.ifindex == gone]:
                del self.macs[mac]
        return Done() if self._drop(item.key) else Unchanged()

    def _drop(self, key: Key) -> bool:
        """Delete an object, along with everything that the kernel deletes or detaches with it."""
        present = self._objects.pop(key, None)
        if present is None:
            return False
        if isinstance(present, Tunnel):
            self._former.pop(present.peer, None)
        if isinstance(present, ContainerVeth):
            self.runtime_owned.pop((present.container, present.ifname), None)
        if isinstance(present, ContainerVeth | LibnetworkVeth):
            self.mtus.pop((present.container, present.ifname), None)
            self.secondaries.pop((present.container, present.ifname), None)
        if isinstance(present, PolicyPort) and (present.container, present.ifname) in self.secondaries:
            self.secondaries[present.container, present.ifname] = UNCOVERED
        self._interfaces.pop(key, None)
        self._without_program.discard(key)
        self._off_bridge.discard(key)
        for other in removed_together_with(present, tuple(self._objects.values())):
            del self._objects[other.key]
        if isinstance(present, LibnetworkVeth):
            for other in tuple(self._objects.values()):
                if isinstance(other, PolicyPort) and attachment_of(other) == attachment_of(present):
                    del self._objects[other.key]
        if isinstance(present, Tap):
            # Without its TAP device, the sleeve process exits and loses its tunnels.
            self._forget_tunnels()
        if isinstance(present, ContainerAddress) and present.is_ipv4 and not self._has_ipv4(present):
            # The kernel deletes the routes with the last IPv4 address.
            for other in tuple(self._objects.values()):
                if isinstance(other, ContainerRoute) and attachment_of(other) == attachment_of(present):
                    del self._objects[other.key]
        if isinstance(present, Bridge):
            for other in tuple(self._objects.values()):
                if isinstance(other, VxlanPort):
                    self._objects[other.key] = replace(other, bridge="")
                elif isinstance(other, DnsPort):
                    del self._objects[other.key]
                elif isinstance(other, ContainerVeth | LibnetworkVeth):
                    self._degrade(other, self._off_bridge)
        return True

    def _forget_tunnels(self) -> tuple[Tunnel, ...]:
        gone = tuple(item for item in self._objects.values() if isinstance(item, Tunnel))
        for item in gone:
            del self._objects[item.key]
        self._former.clear()
        return gone

    def _has_ipv4(self, lost: ContainerAddress) -> bool:
        return any(
            isinstance(other, ContainerAddress) and other.is_ipv4 and attachment_of(other) == attachment_of(lost)
            for other in self._objects.values()
        )

    def _degrade(self, pair: ContainerVeth | LibnetworkVeth, lack: OrderedSet[Key]) -> None:
        if pair.key in self._objects:
            lack.add(pair.key)
            self._objects[pair.key] = replace(pair, is_intact=False)

    def _missing(self, item: KernelObject) -> str:
        """Describe a missing prerequisite of an object; empty if there is none."""
        if isinstance(item, VxlanPort | DnsPort | BridgeAddress):
            return "" if ("bridge", item.bridge) in self._objects else f"bridge {item.bridge}"
        if isinstance(item, Tunnel):
            return "" if any(isinstance(other, Tap) for other in self._objects.values()) else "way to the sleeve"
        if isinstance(item, ContainerVeth | LibnetworkVeth):
            return "" if any(isinstance(other, Bridge) for other in self._objects.values()) else "bridge"
        if isinstance(item, PolicyPort):
            keys = [(kind, item.container, item.ifname) for kind in ("endpoint", "pair")]
            return "" if any(key in self._objects for key in keys) else f"interface {item.host_ifname}"
        if isinstance(item, ContainerAddress | ContainerRoute | ContainerLinkUp):
            pair = self._objects.get(("endpoint", item.container, item.ifname))
            if not isinstance(pair, ContainerVeth) or pair.netns != item.netns:
                return f"interface {item.ifname} in {item.netns}"
        if isinstance(item, ContainerRoute) and ("up", item.container, item.ifname) not in self._objects:
            return f"interface {item.ifname} that is up"
        return ""

    def _make_tables(self) -> Tables:
        number, has_port, is_joined, has_tap = 0, False, False, False
        hops: dict[int, Exit] = {}
        trees: dict[int, Branch] = {}
        plugs: dict[int, Plug] = {}
        subnets: list[str] = []
        mac_subnets: list[tuple[str, str]] = []
        ports: dict[EndpointId, PolicyPort] = {}
        for key, item in self._objects.items():
            match item:
                case Identity():
                    number = int(item.short_id)
                case VxlanPort():
                    has_port, is_joined = True, bool(item.bridge)
                case Tap():
                    has_tap = True
                case NextHop():
                    hops[item.destination] = Exit(item.address, item.via, item.by == SLEEVE)
                case BroadcastTree():
                    exits = tuple(Exit(address, child, child in item.sleeved) for child, address in item.children)
                    trees[item.source] = Branch(item.parent, exits, item.parent_number or 0)
                case IsolatedSubnet():
                    subnets.append(item.subnet)
                case ReservedMacs():
                    mac_subnets += item.subnets
                case PolicyPort():
                    ports[item.container, item.ifname] = item
                case ContainerVeth() | LibnetworkVeth():
                    endpoint = (item.container, item.ifname)
                    ifindex = self._interfaces[key]
                    is_up = isinstance(item, LibnetworkVeth) or ("up", *endpoint) in self._objects
                    plugs[ifindex] = Plug(
                        endpoint,
                        item.mac,
                        ifindex,
                        is_up,
                        key not in self._off_bridge,
                        key not in self._without_program,
                        item.membership,
                    )
        accepted = tuple(tunnel.address for tunnel in self.tunnels() if tunnel.tries_fastdp)
        arp = (DirectedArp().key in self._objects, self.holders)
        rules = PacketFilter(tuple(subnets), ports, self.policy, tuple(mac_subnets))
        return Tables(number, has_port, is_joined, hops, trees, plugs, self.macs, has_tap, accepted, *arp, rules)
