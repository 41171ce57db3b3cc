"""Simulates a host whose kernel refuses the address that a service needs."""

from __future__ import annotations

from core.services.services import AGAIN_MS
from sim.actions import Export, FailKernelOperations
from sim.run import Run
from tests.sim.rare import A, build_scenario

REFUSED_FROM_MS, REFUSED_UNTIL_MS = 15_000, 25_000


def test_the_request_is_repeated_at_intervals_until_it_succeeds() -> None:
    scenario = build_scenario(
        2,
        60,
        (REFUSED_FROM_MS, FailKernelOperations(A, 100, "refused")),
        (REFUSED_FROM_MS, Export(A, 1, "", is_everywhere=False)),
        (REFUSED_UNTIL_MS, FailKernelOperations(A, 0, "refused")),
    )
    run, lines = Run(scenario), []
    run.world.trace.listener = lines.append
    run.until(REFUSED_UNTIL_MS)
    attempts = sum("this host has no address for services yet" in line for line in lines)
    assert 1 < attempts <= (REFUSED_UNTIL_MS - REFUSED_FROM_MS) // AGAIN_MS + 1, "each attempt costs two commits"
    assert not run.play().violation
    assert run.world.hosts[A].kernel.exposed()
