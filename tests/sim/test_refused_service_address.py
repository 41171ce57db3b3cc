"""Simulates a host that cannot get the address that a service needs."""

from core.services.services import AGAIN_MS
from sim.action import Action
from sim.actions import Attach, Export, Expose, FailKernelOperations, Hide
from sim.run import Run
from tests.sim.rare import A, B, build_scenario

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


def exposed_beside_a_full_subnet(*commands: Action) -> list[str]:
    """Return the addresses of a host that exports containers which have filled their subnet, after its commands."""
    scenario = build_scenario(
        2,
        40,
        (2_000, Attach(A, "one", "net:10.32.0.0/30")),
        (2_000, Attach(A, "two", "net:10.32.0.0/30")),
        (4_000, Export(A, 1)),
        (7_000, Export(A, 1, is_everywhere=True)),
        *((10_000 + 5_000 * index, command) for index, command in enumerate(commands)),
    )
    run = Run(scenario)
    run.until(30_000)
    assert not run.simulation.expected.pending[B]
    return sorted(item.cidr for item in run.world.hosts[B].kernel.exposed())


def test_a_full_subnet_does_not_keep_the_host_out_of_the_default_one() -> None:
    assert exposed_beside_a_full_subnet() == ["10.32.0.128/24"]


def test_a_request_that_waits_for_an_address_does_not_hold_up_the_operator() -> None:
    assert exposed_beside_a_full_subnet(Expose(B, "10.9.0.1/24")) == ["10.32.0.128/24", "10.9.0.1/24"]
    assert exposed_beside_a_full_subnet(Expose(B, "10.9.0.1/24"), Hide(B)) == ["10.32.0.128/24"]


def test_a_full_subnet_is_noted_and_does_not_keep_the_host_out_of_others() -> None:
    scenario = build_scenario(
        2,
        40,
        (2_000, Attach(A, "one", "net:10.32.0.0/30")),
        (2_000, Attach(A, "two", "net:10.32.0.0/30")),
        (2_000, Attach(A, "three", "net:10.32.0.16/28")),
        (2_000, Attach(A, "four", "net:10.32.0.32/29")),
        (4_000, Export(A, 1, is_everywhere=True)),
    )
    run = Run(scenario)
    run.until(30_000)
    for host in run.world.hosts:
        assert sorted(item.cidr.partition("/")[2] for item in host.kernel.exposed()) == ["24", "28", "29"]
        [service] = host.replica.services.describe()
        [note] = service.caveats
        assert "no address in 10.32.0.0/30" in note
