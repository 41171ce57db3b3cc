"""Simulator scenarios that each target one code path that random seeds reach once in hundreds of runs, or never.

Each scenario runs with several seeds, which vary only the timing, so that unrelated changes do not make it miss.
"""

from dataclasses import replace

from core.kernel.objects import FASTDP, SLEEVE
from sim.actions import (
    Action,
    AllocateAddresses,
    Attach,
    BlackHole,
    Block,
    ClaimAddress,
    Clone,
    ConnectForeignMachine,
    Cut,
    CutPower,
    DisconnectForeignMachines,
    ExitContainer,
    Export,
    Expose,
    FailKernelOperations,
    FillDisk,
    Heal,
    HostIndex,
    Kill,
    Lock,
    RemovePeers,
    ResetHost,
    SlowDisk,
    Split,
    Start,
    Unblock,
    Wipe,
)
from sim.scenario import HostSpec, Scenario, Step

A, B, C, D = (HostIndex(index) for index in range(4))
SEEDS = tuple(str(number) for number in range(1, 9))
"""The seeds to try, in order."""

UNIT: dict[str, str] = {
    "gossip.corrupt-replaced": "core/mesh/gossip/test_gossip.py",
    "gossip.equivocation": "core/mesh/gossip/test_gossip.py",
    "gossip.gap": "core/mesh/gossip/test_gossip.py",
    "ipam.note-denies": "core/ipam/ring/test_owned_ranges.py",
    "shortids.clash-lost": "core/mesh/routing/test_short_ids.py",
    "returned.not-exposed": "core/attach/test_stale_exposure.py",
    "takeover.node-came-back": "core/ipam/removal/test_takeover.py",
    "strays.refused": "core/attach/test_orphans.py",
}
"""Coverage marks that a unit test reaches instead, and the file of that test.

No correct peer triggers them, except the last one, which occurs once in thousands of runs.
"""


def hosts(count: int, absent: tuple[HostIndex, ...] = ()) -> tuple[HostSpec, ...]:
    """Return hosts that all dial each other. Those in `absent` do not start with the others."""
    indexes = tuple(HostIndex(index) for index in range(count))
    return tuple(
        HostSpec(f"h{index}", tuple(other for other in indexes if other != index), starts=index not in absent)
        for index in indexes
    )


def build_scenario(
    count: int,
    until_s: int,
    *steps: tuple[int, Action],
    ring: str = "seed",
    universe: str = "10.32.0.0/24",
    absent: tuple[HostIndex, ...] = (),
    allow: tuple[str, ...] = (),
) -> Scenario:
    """Build a scenario from pairs of a time in milliseconds and an action."""
    return Scenario(
        seed=SEEDS[0],
        hosts=hosts(count, absent),
        universe=universe,
        ring=ring,
        until_ms=until_s * 1_000,
        steps=tuple(Step(at_ms, action) for at_ms, action in steps),
        allow=allow,
    )


FORGETFUL_PROPOSER = build_scenario(
    4,
    120,
    # C gets one promise, which is not a quorum, and then loses its journal.
    (5_000, Split((A,))),
    (5_000, Split((D,))),
    (6_000, AllocateAddresses(C, ("c1",))),
    (8_000, AllocateAddresses(A, ("c2",))),
    (9_000, Wipe(C)),
    (9_500, Start(C)),
    (9_600, Heal()),
    ring="consensus",
    allow=("amnesia",),
)

MOVED = build_scenario(
    # A container's host is partitioned, and its address is assigned elsewhere before the partition is detected.
    3,
    60,
    (5_000, Attach(A, "old", "10.2.1.7/24")),
    (10_000, Split((A,))),
    (10_500, Attach(B, "new", "10.2.1.7/24")),
    (40_000, Heal()),
)

RARE: dict[str, Scenario] = {
    "sessions.held-link-bypassed": build_scenario(3, 40, (10_000, Kill(C)), (11_000, CutPower(C))),
    "contests.lost": MOVED,
    "contests.silent-holder": MOVED,
    "attachments.settled-within": build_scenario(
        # The kernel rejects several attachments at once, so rolling back one settles the next.
        2,
        60,
        (5_000, FailKernelOperations(B, 50, "refused")),
        *((6_000, Attach(B, f"c{number}")) for number in range(6)),
        (20_000, FailKernelOperations(B, 0, "refused")),
    ),
    "attachments.waited-for-turn": build_scenario(
        # A host is exposed while it is saving the address for its first service.
        2,
        60,
        (5_000, Attach(A, "c1")),
        (9_000, SlowDisk(A, 2_000)),
        (10_000, Export(A, 1)),
        (11_000, Expose(A)),
    ),
    "commits.retry-too-early": build_scenario(
        2,
        60,
        (5_000, SlowDisk(A, 10_000)),
        (5_000, FillDisk(A)),
        (5_010, AllocateAddresses(A, ("c1",))),
        (6_000, AllocateAddresses(A, ("c2",))),
    ),
    "fences.split": build_scenario(
        4, 120, (5_000, CutPower(C)), (50_000, RemovePeers(A, (C,), False)), (50_000, RemovePeers(B, (C,), False))
    ),
    "fences.switched": build_scenario(
        4,
        150,
        (5_000, CutPower(D)),
        # C's response is lost, and then the host that requested the takeover loses power.
        (49_000, Cut(C, A)),
        (49_000, Cut(C, B)),
        (50_000, RemovePeers(A, (D,), False)),
        (55_000, CutPower(A)),
        (55_000, Heal()),
        (95_000, RemovePeers(B, (A, D), False)),
    ),
    "ipam.asked-twice": build_scenario(2, 60, (5_000, Cut(A, B)), (5_010, ClaimAddress(B, "c1", "10.32.0.20"))),
    "ipam.joined-notes": build_scenario(
        # Two hosts claim alternating addresses in a third host's block, until it has too many notes.
        3,
        240,
        *(
            (5_000 + 1_500 * number, ClaimAddress((B, C)[number % 2], f"c{number}", f"10.32.0.{number + 1}"))
            for number in range(132)
        ),
        universe="10.32.0.0/23",
    ),
    "ipam.left-behind": build_scenario(
        # The agent is killed after a container exits, but before the container's address is released.
        2,
        60,
        (5_000, Attach(B, "c1")),
        (8_000, ExitContainer(B, "c1")),
        (9_000, Kill(B)),
        (10_000, Start(B)),
    ),
    "leaving.heir-silent": build_scenario(2, 60, (10_000, Kill(A)), (11_000, ResetHost(B))),
    "leaving.no-heir": build_scenario(2, 120, (5_000, CutPower(B)), (60_000, ResetHost(A))),
    "mesh.neighbour-slow-to-tell": build_scenario(
        2, 60, (10_000, BlackHole(A, B, 200)), (10_000, Start(B)), absent=(B,)
    ),
    "paths.stream": build_scenario(
        # Only TCP passes between two of the three hosts; later, UDP recovers.
        3,
        60,
        (3_000, Attach(A, "c1")),
        (3_000, Attach(B, "c2")),
        *((5_000, Block(source, target, by)) for source, target in ((A, B), (B, A)) for by in (FASTDP, SLEEVE)),
        *((40_000, Unblock(source, target, by)) for source, target in ((A, B), (B, A)) for by in (FASTDP, SLEEVE)),
    ),
    "probes.claim-refused": build_scenario(
        2,
        60,
        (5_000, ConnectForeignMachine(A, "10.32.0.9")),
        (11_000, ClaimAddress(A, "c1", "10.32.0.9")),
        (30_000, DisconnectForeignMachines(A)),
    ),
    "seed.adopted-vote": build_scenario(
        # C persists its value, but another host starts a higher ballot before anyone learns of that value.
        3,
        60,
        (5_000, AllocateAddresses(C, ("c1",))),
        (5_060, SlowDisk(C, 4_000)),
        (5_600, Cut(C, A)),
        (5_600, AllocateAddresses(A, ("c2",))),
        (20_000, Heal()),
        ring="consensus",
        absent=(B,),
    ),
    "seed.no-vote-after-amnesia": FORGETFUL_PROPOSER,
    "seed.old-ballot-refused": FORGETFUL_PROPOSER,
    "sessions.namesake-refused": replace(build_scenario(3, 60, (5_000, Clone(C, A)), absent=(C,)), core=(A, B)),
    "sessions.no-hello": build_scenario(2, 60, (0, BlackHole(A, B, 10))),
    "strays.found": build_scenario(
        2,
        60,
        (5_000, Attach(A, "c1")),
        (10_000, CutPower(B)),
        (20_000, Wipe(A)),
        (21_000, Start(A)),
        allow=("amnesia",),
    ),
    "lock.republished": replace(
        build_scenario(1, 60, (5_000, Lock(A)), (10_000, Wipe(A)), (11_000, Start(A)), allow=("amnesia",)),
        password=True,
        host_keys=True,
    ),
    "takeover.forced": build_scenario(
        3, 700, (5_000, CutPower(B)), (5_000, CutPower(C)), (60_000, RemovePeers(A, (B,), True))
    ),
    "takeover.voters-changed": build_scenario(
        # A is waiting for D's vote when B, after ten minutes, forcibly removes D.
        4,
        720,
        (3_000, CutPower(C)),
        (3_000, CutPower(D)),
        (70_000, RemovePeers(B, (D,), True)),
        (665_000, RemovePeers(A, (C,), False)),
    ),
}
"""The scenario for each coverage mark."""
