"""Tests that a host that returns after `weave rmpeer` counts like any other."""

from sim import Expectation, HostSpec, Scenario, Step, play
from sim.actions import Attach, CutPower, Detach, Heal, RemovePeers, SetContainerState, Split, Start


def test_stopped_service_of_a_returned_host_keeps_its_name_reserved_on_all_hosts() -> None:
    steps = (
        Step(2_000, Attach("vps", "web")),
        Step(3_000, Attach("home", "db")),
        Step(4_000, SetContainerState("home", "db", "ready", "shop")),
        Step(10_000, CutPower("home")),
        Step(120_000, RemovePeers("vps", ("home",), force=False)),
        Step(130_000, Start("home")),
        Step(140_000, SetContainerState("home", "db", "stopped", "shop")),
    )
    hosts = (HostSpec("vps"), HostSpec("home", targets=("vps",)))
    report = play(Scenario(seed="1", hosts=hosts, universe="10.32.0.0/24", ring="seed", until_ms=150_000, steps=steps))
    assert not report.violation
    assert not report.refused
    assert not report.skipped


def test_address_that_was_allocated_again_is_withdrawn_on_the_removed_host_until_it_is_released() -> None:
    steps = (
        Step(2_000, Attach("home", "old")),
        Step(10_000, Split(("home",))),
        Step(80_000, RemovePeers("vps", ("home",), force=False)),
        *(Step(90_000, Attach("vps", f"new{number}")) for number in range(1, 7)),
        Step(100_000, Heal()),
        Step(200_000, Detach("vps", "new6")),
    )
    expect = (
        Expectation(190_000, ("vps",), "interfaces", "new6 10.32.0.4/29 up"),
        Expectation(190_000, ("home",), "interfaces", "old ... up", never=True),
        Expectation(190_000, ("vps", "home"), "conflicts", "10.32.0.4 is used by ...: restart all but one of them"),
        Expectation(210_000, ("home",), "interfaces", "old 10.32.0.4/29 up"),
    )
    hosts = (HostSpec("vps"), HostSpec("home", targets=("vps",)))
    report = play(Scenario("1", hosts, "10.32.0.0/29", "seed", 210_000, steps, allow=("false-death",), expect=expect))
    assert not report.violation
