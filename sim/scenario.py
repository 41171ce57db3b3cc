"""A scenario: a whole run as data. Who is there, which paths exist, what happens when, what must be seen.

A scenario and nothing else fixes a run: played again anywhere, it gives the same trace. `generate` makes one of a seed,
`scenario_file` reads and writes files, `run` plays it, `shrink` makes it smaller.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from core.config import Config, SeedMode
from core.ipam.universe import Universe, universe_of
from core.kernel.desired import name_server_addresses
from sim.action import Action, HostIndex
from sim.world.names import address_of, peer_name

ALLOWANCES = ("amnesia", "false-death", "lying-fsync", "two-rings")
"""What goes beyond the promises: losing what nobody else holds; removing a host that lives; losing what was synced;
launching hosts that are to share different ranges, or one range in different ways."""
EVERYWHERE = ("0.0.0.0/0",)
"""What a host trusts that trusts all."""
RINGS = ("consensus", "seed", "observer")
"""How a host can be told that the range is divided."""


PARTS = (
    "alarms",
    "answers",
    "conflicts",
    "connections",
    "held",
    "interfaces",
    "names",
    "owners",
    "pending",
    "state",
    "stranded",
    "terminations",
    "warnings",
)
"""What can be looked at; `sim.checks.expectations` says how each is written."""
STORY = "story"
"""What a violation begins with when something is not shown."""
GAP = "…"
"""In a pattern: anything, or nothing."""


@dataclass(frozen=True, slots=True)
class Expectation:
    """What some hosts must show, or must not."""

    at_ms: int
    """When: before the steps of that moment. At or after the end of faults: once all has come right."""
    hosts: tuple[HostIndex, ...]
    part: str
    """Where to look, of `PARTS`."""
    shows: str
    """A pattern that a whole line must match; `…` stands for anything. Empty for no line at all."""
    never: bool = False
    """No line may match."""

    def is_met_by(self, lines: tuple[str, ...]) -> bool:
        """Say whether lines are as expected."""
        found = not lines if not self.shows else any(_matches(self.shows, line) for line in lines)
        return found != self.never


@dataclass(frozen=True, slots=True)
class HostSpec:
    """One host."""

    nickname: str
    """What people and pictures call it."""
    targets: tuple[HostIndex, ...] = ()
    """Whom it dials from the start."""
    universe: str = ""
    """Its own `--ipalloc-range`; empty for that of the scenario, `none` for a host that allocates nothing."""
    starts: bool = True
    """Whether it is there from the beginning."""
    behind_nat: bool = False
    """Nobody can call it, and others see the NAT's address instead of its own."""
    release: str = ""
    """Version of its software, of `releases`; empty for today's."""
    ring: str = ""
    """Its own `--ipalloc-init`, of `RINGS`; empty for that of the scenario."""
    among: tuple[HostIndex, ...] = ()
    """With it: whom `seed` names, or how many `consensus` expects; empty for all hosts."""
    fastdp: bool = True
    """VXLAN may carry its frames."""
    esp: bool = False
    """Its kernel can encrypt VXLAN."""
    trusts: bool = False
    """It trusts the whole network: where others do, too, frames need no encryption."""
    cluster: str = ""
    """If the scenario is one of nodes: the Kubernetes cluster of which it is one; empty for that of most, `none` for no
    node. Only hosts with something here dial their targets."""
    ephemeral_ms: int = 0
    """If it is ephemeral: how long it may be unreachable before the others remove it."""


@dataclass(frozen=True, slots=True)
class Step:
    """Something that is done at a time."""

    at_ms: int
    """Virtual milliseconds from the beginning."""
    action: Action


@dataclass(frozen=True, slots=True)
class Scenario:
    """A run."""

    seed: str
    """Names all streams of randomness: latencies, the time a disk takes, what agents draw."""
    hosts: tuple[HostSpec, ...]
    universe: str
    """CIDR of the range that is shared, or one of each family with a comma between."""
    ring: str
    """How it is divided, of `RINGS`; `consensus` expects all hosts, `seed` names them."""
    until_ms: int
    """When faults end and all must come right."""
    steps: tuple[Step, ...] = ()
    """What happens, ascending in time."""
    walls: tuple[tuple[HostIndex, HostIndex], ...] = ()
    """From whom to whom there never is a path."""
    core: tuple[HostIndex, ...] = ()
    """Who must come right in the end; the others stay as they are. Empty for all."""
    allow: tuple[str, ...] = ()
    """What may go beyond the promises, of `ALLOWANCES`."""
    kernels: bool = True
    """Whether hosts have kernels, and containers can be attached; else they only gossip and give addresses."""
    password: bool = False
    """All have the same password, and encrypt."""
    rotate_ms: int = 3_600_000
    """How long a key serves that encrypts VXLAN."""
    rotate_bytes: int = 1 << 36
    """How much such a key carries."""
    firewalls: tuple[tuple[HostIndex, HostIndex], ...] = ()
    """From whom to whom VXLAN never passes, while connections and the sleeve do."""
    tcp_only: tuple[tuple[HostIndex, HostIndex], ...] = ()
    """From whom to whom nothing but connections ever passes."""
    cluster: bool = False
    """The hosts are nodes of a Kubernetes cluster, and find each other by its API server."""
    title: str = ""
    """What the story is, in a line."""
    expect: tuple[Expectation, ...] = ()
    """What must be seen on the way and at the end, ascending in time."""
    all_objects: bool = False
    """Kernels also hold what no simulated frame depends on, such as the name server's port. That takes longer."""
    sparse: bool = False
    """From four hosts on, each keeps two links and direct paths: a large network in small."""
    default_init: bool = False
    """Hosts are launched without `--ipalloc-init`: `consensus` expects as many hosts as each names, and itself."""
    plenty: bool = False
    """The range is so large that no address may be used twice, not even one of an ephemeral host that was removed."""

    def configs(self) -> tuple[Config, ...]:
        """Return the settings of the hosts."""
        configs = tuple(
            Config(
                peer=peer_name(index),
                nickname=host.nickname,
                targets=() if self.cluster and not host.cluster else tuple(map(address_of, host.targets)),
                universe=self.shared_by(host.universe),
                seed=self.seed_of(host.ring, host.among),
                datapath=self.kernels,
                fastdp=host.fastdp,
                has_password=self.password,
                trusted=EVERYWHERE if host.trusts else (),
                esp=host.esp,
                rotate_ms=self.rotate_ms,
                rotate_bytes=self.rotate_bytes,
                is_node=self.cluster and host.cluster != "none",
                name_server_addresses=name_server_addresses(has_ipv6=True) if self.all_objects else (),
                guards_macs=self.all_objects,
                guards_ports=self.all_objects,
                ephemeral_ms=host.ephemeral_ms,
                may_give_way=self.default_init and not host.targets and not host.ring,
            )
            for index, host in enumerate(self.hosts)
        )
        return tuple(replace(one, full_mesh_max=3, circles=1) for one in configs) if self.sparse else configs

    def shared_by(self, universe: str) -> Universe | None:
        """Return what a host shares that was told so; empty for what the scenario says."""
        return None if universe == "none" else universe_of(universe or self.universe)

    def seed_of(self, ring: str, among: tuple[HostIndex, ...]) -> SeedMode:
        """Return how a host divides that was told so; empty for what the scenario says."""
        mode = ring or self.ring
        names = tuple(peer_name(index) for index in among or range(len(self.hosts)))
        if mode == "consensus":
            return SeedMode(mode, (), 0 if self.cluster or (self.default_init and not ring) else len(names))
        return SeedMode(mode, names if mode == "seed" else ())

    def members(self) -> tuple[HostIndex, ...]:
        """Return who must come right in the end."""
        return self.core or tuple(HostIndex(index) for index in range(len(self.hosts)))


def _matches(pattern: str, line: str) -> bool:
    """Say whether a line is the pieces of a pattern in order, with anything in the gaps."""
    return re.fullmatch(".*".join(re.escape(piece) for piece in pattern.split(GAP)), line, re.DOTALL) is not None
