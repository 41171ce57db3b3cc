"""Lets thousands of hosts come and go through one simulated network, and compares it with a fresh one.

    python -m bench.ageing_network [HOSTS] [SEED]       # the default is 5,000 hosts, which takes some minutes

Two permanent hosts stay. Ephemeral ones join in waves, allocate an address, and shut down, vanish or are reset, while
the network is partitioned again and again. All invariants are checked. Departed hosts are purged after `PURGE_MS`
instead of a day, so that the stores stay small enough to simulate. Two days after the last wave, the network grows to
20 hosts. Its store, and the bytes that the last host receives, must be within twice those of a fresh network plus 32
bytes for each purged host.
"""

import random
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

from bench.size import sized
from core.protocol.messages import Message
from core.protocol.wire import encode
from sim.action import Action, HostIndex
from sim.actions import AllocateAddresses, CutPower, Heal, ReplaceMachine, ResetHost, ShutDown, Split
from sim.run import Run
from sim.scenario import HostSpec, Scenario, Step
from sim.world.tcp_connections import End

HOSTS, LIVE = sized((5_000, 20), smallest=(2, 5))
PERMANENT = (HostIndex(0), HostIndex(1))
MACHINES = tuple(map(HostIndex, range(len(PERMANENT), LIVE)))
EPHEMERAL_MS, PURGE_MS = 120_000, 60_000
WAVE_MS, JOIN_EVERY_MS, LIFE_MS = 240_000, 4_000, (3_000, 9_000)
PARTITIONED, PARTITION_MS = 0.3, (10_000, 200_000)
"""The share of waves in which the network is partitioned, and for how long."""
REST_MS = sized(2 * 86_400_000, smallest=600_000)
GROWTH_MS = 300_000
BYTES_PER_PURGED_HOST = 32


@dataclass(frozen=True, slots=True)
class Figures:
    """The cost of a network of `LIVE` hosts, in bytes."""

    store: int
    received: int
    """By the last host, in its first `JOIN_EVERY_MS`."""


def waves(count: int, entropy: random.Random) -> Iterator[tuple[int, Action]]:
    """Yield the actions of `count` short-lived hosts, each with its time."""
    for number in range(count):
        wave, place = divmod(number, len(MACHINES))
        host, at_ms = MACHINES[place], (wave + 1) * WAVE_MS + place * JOIN_EVERY_MS
        yield at_ms, ReplaceMachine(host, number + 1)
        yield at_ms + 500, AllocateAddresses(host, (f"c{number}",))
        end_ms = at_ms + entropy.randint(*LIFE_MS)
        yield end_ms, entropy.choice((ShutDown, CutPower, ResetHost))(host)
        yield end_ms + 2_000, CutPower(host)
        if not place and entropy.random() < PARTITIONED:
            begin_ms = at_ms + entropy.randrange(WAVE_MS - PARTITION_MS[1])
            yield begin_ms, Split((entropy.choice(PERMANENT), *entropy.sample(MACHINES, len(MACHINES) // 2)))
            yield begin_ms + entropy.randint(*PARTITION_MS), Heal()


def measure(count: int, seed: int, rest_ms: int = REST_MS) -> Figures:
    """Age a network with `count` hosts, and let it grow to `LIVE`. Raises: AssertionError if an invariant fails."""
    actions = sorted(waves(count, random.Random(seed)), key=lambda item: item[0])
    at_ms = actions[-1][0] + rest_ms if actions else 0
    for number, host in enumerate(MACHINES, count + 1):
        at_ms += JOIN_EVERY_MS
        actions += [(at_ms, ReplaceMachine(host, number)), (at_ms + 500, AllocateAddresses(host, (f"c{number}",)))]
    seeds = (HostSpec(f"h{index}", PERMANENT[:index], ring="seed", among=PERMANENT) for index in PERMANENT)
    machines = (HostSpec(f"m{index}", PERMANENT, starts=False, ephemeral_ms=EPHEMERAL_MS) for index in MACHINES)
    steps = tuple(Step(*item) for item in actions)
    scenario = Scenario(str(seed), (*seeds, *machines), "10.32.0.0/12", "observer", at_ms + GROWTH_MS, steps)
    run = Run(replace(scenario, kernels=False, purge_ms=PURGE_MS, is_ageing=True))
    run.snapshot_every_ms, run.world.trace.is_kept = WAVE_MS, False
    # Without discovery, hosts do not keep dialling the dead ones, which would take most of the time.
    for has_discovery, until_ms in ((False, at_ms - len(MACHINES) * JOIN_EVERY_MS), (True, at_ms)):
        for machine in run.world.hosts:
            machine.config = replace(machine.config, discovery=has_discovery)
        run.until(until_ms)
    received = _bytes_received(run, MACHINES[-1], at_ms + JOIN_EVERY_MS)
    report = run.play()
    assert not report.violation, report.violation
    replica = run.world.hosts[0].replica
    assert replica is not None, "the network has converged"
    streams = filter(None, map(replica.store.stream, replica.store.origins()))
    return Figures(sum(stream.size for stream in streams), received)


def _bytes_received(run: Run, host: HostIndex, until_ms: int) -> int:
    sizes, deliver = [], run.world.received

    def count(end: End, message: Message) -> None:
        if end.host == host:
            sizes.append(len(encode(message)))
        deliver(end, message)

    run.world.received = count  # type: ignore[method-assign]  # the network calls it through the world
    run.until(until_ms)
    return sum(sizes)


def main(arguments: list[str]) -> int:
    """Run both networks and print the figures. Return 1 if the aged one is too large."""
    count = int(arguments[0]) if arguments else HOSTS
    seed = int(arguments[1]) if len(arguments) > 1 else 1
    fresh, aged = measure(0, seed), measure(count, seed)
    print(f"{count} hosts came and went, and all invariants held; {time.process_time():.0f} s of CPU time")
    print(f"{'bytes':24}{'fresh':>10}{'aged':>10}{'limit':>10}")
    is_within = True
    for name, new, old in (("store", fresh.store, aged.store), ("a new host receives", fresh.received, aged.received)):
        limit = 2 * new + BYTES_PER_PURGED_HOST * count
        is_within = is_within and old <= limit
        print(f"{name:24}{new:10}{old:10}{limit:10}")
    return 0 if is_within else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
