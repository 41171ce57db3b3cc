"""Draws the hosts for the profile `addresses`, whose steps `sim.faults.address_histories` generates.

All hosts are launched without `--ipalloc-init`. Each run plays one short history in which two hosts could hand out the
same address, or a request could wait needlessly. Few runs have kernels, so the profile is cheap.
"""

import random
from dataclasses import replace
from enum import Enum

from sim.action import HostIndex
from sim.scenario import HostSpec, Scenario

ADDRESSES = "addresses"
UNIVERSES = ("10.32.0.0/12", "10.32.0.0/12", "10.32.0.0/20", "10.32.0.0/16,fd00::/112")
KERNELS_PROBABILITY = 0.1
Targets = tuple[tuple[int, ...], ...]
"""The targets of each host."""


class History(Enum):
    """What happens in a run."""

    FIRST_OUTAGE = "hosts join each other, and get their first addresses during an outage"
    MERGE = "two networks are connected, of which at most one has addresses"
    NEWCOMER = "a new host joins a reinstalled first host before the former network returns"
    REMOVAL = "a host is removed while it is cut off, and keeps running"
    RESET = "the first host is reset, and launched again while the others are away"
    RELAYED_OWNER = "the owner of a subnet restarts behind a relay"


LAYOUTS: dict[History, tuple[Targets, ...]] = {
    History.FIRST_OUTAGE: (
        ((), (0,)),
        ((), (0,), (0,)),
        ((), (0,), (0,)),
        ((), (0,), (1,)),
        ((), (0,), (0,), (0,)),
        ((), (), (0, 1)),
        ((1,), (0,), (0,), (1,)),
    ),
    History.MERGE: (((), (0,), ()), ((), (0,), (), (2,)), ((), (0,), (), (2,)), ((), (0,), (0,), (), (3,))),
    History.NEWCOMER: (((), (0,), (0,)), ((), (0,), (0,), (0,))),
    History.REMOVAL: (((), (0,)), ((), (0,), (0,))),
    History.RESET: (((), (0,)), ((), (0,), (0,))),
    History.RELAYED_OWNER: (((), (0,), (1,)),),
}
WEIGHTS = dict.fromkeys(History, 1) | {History.FIRST_OUTAGE: 3, History.MERGE: 2}
DURATIONS_MS = dict.fromkeys(History, 60_000) | {History.REMOVAL: 100_000, History.RELAYED_OWNER: 80_000}
ALLOWANCES = {
    History.MERGE: ("two-rings",),
    History.NEWCOMER: ("two-rings",),
    History.REMOVAL: ("false-death",),
    History.RESET: ("amnesia", "two-rings"),
}


def history_of(seed: int | str) -> History:
    """Return the history that a seed plays."""
    (history,) = random.Random(f"{seed}/address-history").choices(list(WEIGHTS), list(WEIGHTS.values()))
    return history


def addresses(seed: int | str) -> Scenario:
    """Return the scenario of a seed, without steps. Only the hosts without peers start by themselves."""
    entropy, history = random.Random(f"{seed}/addresses"), history_of(seed)
    layout, kernels = entropy.choice(LAYOUTS[history]), entropy.random() < KERNELS_PROBABILITY
    hosts = tuple(
        HostSpec(f"h{index}", tuple(map(HostIndex, targets)), starts=not targets, plugin=kernels)
        for index, targets in enumerate(layout)
    )
    # A host that dials two first hosts may divide the range with one before it has met the other.
    has_two_first_hosts = layout.count(()) > 1
    scenario = Scenario(
        seed=str(seed),
        hosts=hosts,
        universe=entropy.choice(UNIVERSES),
        ring="consensus",
        until_ms=DURATIONS_MS[history],
        allow=ALLOWANCES.get(history, ("two-rings",) if has_two_first_hosts else ()),
        kernels=kernels,
        default_init=True,
        plenty=history in (History.REMOVAL, History.RESET),
        resume=True,
    )
    if history is History.RELAYED_OWNER:
        owner, home = HostIndex(0), HostIndex(2)
        return replace(scenario, walls=((owner, home), (home, owner)))
    return scenario
