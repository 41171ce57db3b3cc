"""Tests that a host that returns after `weave rmpeer` counts like any other."""

from __future__ import annotations

from sim import HostSpec, Scenario, Step, play
from sim.actions import Attach, CutPower, RemovePeers, SetContainerState, Start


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
