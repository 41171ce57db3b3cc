"""The settings that a replica gets at its start, and what the journal held.

The agent makes them from the command line and from disk, the simulator from a scenario. Only the MTU changes while the
replica runs (`core.mesh.underlay`).
"""

from __future__ import annotations

from dataclasses import dataclass, field

from core.defaults import BRIDGE, CONNECTION_LIMIT, DNS_DOMAIN, DNS_TTL_S, MTU_DEFAULT, PORT
from core.ipam.universe import Universe
from core.types import PeerName, Subnet
from core.version import VERSION
from crdt.fact import Delta, Origin

WEAVE_NET = PeerName("weave-net")
"""The placeholder peer that owns the ranges of hosts that still run Weave Net (`core.membership.migration`). It never
connects."""
TARGETS_MAX = 4096
"""Hosts that an operator can name to dial: as many as there can be peers."""
EPHEMERAL_MS = 600_000
"""How long an ephemeral host may be unreachable before the others remove it: longer than a reboot takes."""


@dataclass(frozen=True, slots=True)
class SeedMode:
    """How the ring is first divided. Source: Weave Net's `--ipalloc-init`."""

    mode: str
    """`seed`, `consensus` or `observer`."""
    names: tuple[PeerName, ...] = ()
    """For `seed`: the peers among which the range is divided; the same list on every host."""
    count: int = 0
    """For `consensus`: the expected number of peers. If it is 0, it is estimated from the targets when first needed."""
    inherited: tuple[tuple[int, int], ...] = ()
    """For the seed `WEAVE_NET`: the ranges `[lo, hi)` that this host owned in Weave Net's ring."""

    @property
    def is_imported(self) -> bool:
        """Whether this host was migrated from Weave Net."""
        return self.names == (WEAVE_NET,)


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of one host."""

    peer: PeerName
    """Its peer name, which is also the bridge's MAC address."""
    nickname: str
    """Its nickname."""
    version: str = VERSION
    """Software version; other hosts show it."""
    port: int = PORT
    """Control port; the overlay uses the next one."""
    targets: tuple[str, ...] = ()
    """Peers to connect to, as typed."""
    discovery: bool = True
    """Connect to peers of peers, too."""
    connection_limit: int = CONNECTION_LIMIT
    """Connections in and out together; 0 for no limit."""
    universe: Universe | None = None
    """The address range, the same on every host; None switches allocation off."""
    default_subnet: tuple[Subnet, ...] = ()
    """The default subnets, at most one of each family. A family without one uses its part of the range."""
    seed: SeedMode = field(default_factory=lambda: SeedMode("consensus"))
    mtu: int = MTU_DEFAULT
    """Bytes on containers' interfaces."""
    learns_mtu: bool = False
    """Nobody has set the MTU, so it follows the links between hosts."""
    bridge: str = BRIDGE
    resume: bool = False
    """Use the targets of the last run instead of `targets`."""
    datapath: bool = True
    """Use a kernel; off for hosts that only take part in gossip."""
    fastdp: bool = True
    """VXLAN may carry frames to neighbours."""
    sleeve: bool = True
    """The sleeve may carry frames to neighbours, and probes which transports get through."""
    has_password: bool = False
    """There is a password. Neighbours prove that they know it, and what passes between them is encrypted. The password
    itself is not here."""
    has_two_passwords: bool = False
    """The password is being changed: neighbours may have the new or the old one."""
    accepts_none: bool = False
    """One of these two is "none": neighbours without a password are let in, and nothing is encrypted with them."""
    trusted: tuple[str, ...] = ()
    """Trusted subnets: their hosts get frames unencrypted if they trust us, too."""
    fastdp_ipv6: bool = False
    """VXLAN may also carry frames by IPv6. Recordings of older versions, which could not do that, do not say so."""
    esp: bool = False
    """The kernel can encrypt VXLAN."""
    esp_ipv6: bool = False
    """The kernel can encrypt VXLAN by IPv6, too."""
    dns: bool = True
    """Run a DNS server."""
    domain: str = DNS_DOMAIN
    """The weave domain, absolute and in lower case."""
    dns_ttl_s: int = DNS_TTL_S
    """How long resolvers may keep an answer unless its name says otherwise."""
    no_masq_local: bool = False
    """Containers in this host's own ranges see the real address of who talks to them from outside, not the host's."""
    is_node: bool = False
    """The host is a node of a Kubernetes cluster, whose API server says which other nodes there are."""
    rotate_ms: int = 3_600_000
    """Lifetime of a key that encrypts VXLAN."""
    rotate_bytes: int = 1 << 36
    """Bytes after which such a key is replaced. 64 GiB are 2^32 blocks of AES. With them AES-GCM's margin (blocks
    squared over 2^129) stays at 2^-65; what passes until the kernel is looked at again, a minute at worst, costs some
    bits of that. They are also at most 2^30 packets, because a VXLAN packet has at least 64 bytes."""
    name_server_addresses: tuple[str, ...] = ()
    """Where attached containers reach the DNS server, ascending; empty without one."""
    guards_macs: bool = False
    """Containers cannot send from MAC addresses of others. Recordings of older versions do not say so."""
    guards_ports: bool = False
    """Containers cannot reach the ports at which hosts join the network. That takes nftables."""
    runs_gateway: bool = False
    """This host runs the gateway of a migration from Weave Net (`core.membership.migration`)."""
    full_mesh_max: int = 32
    """Hosts up to which each is linked to each (`core.mesh.sparse_graph`)."""
    circles: int = 6
    """Beyond that, a host has two links for each of so many circles (`core.mesh.neighbour_choice`)."""
    former_peers: tuple[Origin, ...] = ()
    """The agents of this node's previous Kubernetes cluster. Their inbound connections are refused."""
    ephemeral_ms: int = 0
    """For an ephemeral host: how long it may be unreachable before the others remove it. 0 for a permanent host."""
    may_give_way: bool = False
    """It was launched without peers and without `--ipalloc-init`, so a ring that it founds may be a mistake
    (`core.ipam.founder`)."""

    @property
    def subnets(self) -> tuple[Subnet, ...]:
        """The default subnets, one of each family; none if allocation is off."""
        return () if self.universe is None else self.universe.defaults(self.default_subnet)


@dataclass(frozen=True, slots=True)
class Recovered:
    """What the journal held at the start."""

    origin: Origin
    """The name of our own stream; a new incarnation if the journal was lost."""
    streams: tuple[Delta, ...]
    """Whole streams (`since` 0) of all hosts, verified."""
