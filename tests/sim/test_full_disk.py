"""Tests that a host with a full disk keeps running and forwarding, even if commands overflow its fact stream."""

import json

from sim import actions
from sim.run import Run, play
from sim.scenario_file import load
from tests.sim.rare import A, C, build_scenario

LABELS = ".".join(["n" * 60] * 3)
COMMANDS = 900
"""Each adds address, SRV and TXT records of about 600 bytes. The total is 1.5 times the limit of a fact stream."""


def test_exceeding_the_fact_stream_limit_on_a_full_disk_does_not_crash_the_agent() -> None:
    names = [
        {"do": "add-name", "at_ms": 30_000 + number, "host": 0, "container": "web", "name": f"a{number}.{LABELS}"}
        for number in range(COMMANDS)
    ]
    scenario = {
        "format": 1,
        "title": "names are added while the disk is full",
        "seed": "1",
        "universe": "10.32.0.0/24",
        "ring": "seed",
        "hosts": [{"nickname": "h0"}],
        "until_ms": 90_000,
        "steps": [
            {"do": "attach", "at_ms": 10_000, "host": 0, "container": "web"},
            {"do": "fill-disk", "at_ms": 20_000, "host": 0},
            *({**name, "has_port": True, "has_text": True} for name in names),
            {"do": "empty-disk", "at_ms": 50_000, "host": 0},
        ],
        "expect": [{"at_ms": 80_000, "hosts": [0], "part": "interfaces", "shows": "web …/24 up"}],
    }
    report = play(load(json.dumps(scenario)))
    assert not report.violation


def test_broadcasts_pass_between_a_joining_host_and_a_host_with_a_full_disk() -> None:
    """The link between them cannot be published, so both must use the route through the third host."""
    run = Run(
        build_scenario(
            3,
            80,
            (10_000, actions.Attach(A, "old")),
            (20_000, actions.FillDisk(A)),
            (25_000, actions.Start(C)),
            (35_000, actions.Attach(C, "new")),
            (60_000, actions.FreeDiskSpace(A)),
            absent=(C,),
        )
    )
    traffic, hosts = run.world.traffic, run.world.hosts
    for at_ms in (50_000, 75_000):
        run.until(at_ms)
        for sender, receiver in ((hosts[A], hosts[C]), (hosts[C], hosts[A])):
            copies = traffic.broadcast(sender, traffic.plugs(sender)[0]).copies
            assert (receiver.index, traffic.plugs(receiver)[0].endpoint) in copies
    assert not run.play().violation
