"""Tests that a timeline begins with the outages of a run, its faults and its expectations."""

from dataclasses import replace
from functools import cache

from sim import Expectation, HostSpec, Picture, Scenario, Step, play, show
from sim.actions import Attach, Cut, CutPower, Heal, Kill, Split
from sim.report.run_log import OutageKind
from tests.unit.sim.report.picture.drawings import SVG, root, titles

NAMES = ("ann", "bob", "eve")
HOSTS = tuple(HostSpec(name, NAMES[:index]) for index, name in enumerate(NAMES))
ATTACHED = tuple(Step(2_000, Attach(name, f"{name}1")) for name in NAMES)
SPLIT = Step(5_000, Split(("eve",)))
PARTITION = Scenario("1", HOSTS, "10.32.0.0/24", "seed", 40_000, (*ATTACHED, SPLIT, Step(25_000, Heal())))


@cache
def partition() -> Picture:
    apart = Expectation(20_000, ("ann",), "reaches", "ann1 -> eve1", never=True)
    return show(replace(PARTITION, expect=(apart, replace(apart, at_ms=39_000))))


def outages_at(picture: Picture, at_s: int) -> set[tuple[OutageKind, str, str]]:
    outages = picture.story.outages_between(at_s * 1_000_000, at_s * 1_000_000)
    return {(outage.kind, NAMES[outage.one], NAMES[outage.other]) for outage in outages}


def test_partition_stops_traffic_at_once_and_withholds_names_later() -> None:
    traffic = {(OutageKind.TRAFFIC, name, "eve") for name in NAMES[:2]}
    names = {(OutageKind.DNS, *pair) for name in NAMES[:2] for pair in ((name, "eve"), ("eve", name))}
    assert [outages_at(partition(), at_s) for at_s in (4, 5, 24, 38)] == [set(), traffic, traffic | names, set()]


def test_relayed_pair_and_stopped_agent_have_no_outage_but_a_host_without_power_has() -> None:
    faults = (Step(5_000, Cut("ann", "bob")), Step(25_000, Kill("bob")), Step(28_000, CutPower("bob")))
    picture = show(replace(PARTITION, steps=(*ATTACHED, *faults)))
    assert outages_at(picture, 24) == set()
    assert {kind for kind, _, _ in outages_at(picture, 26)} <= {OutageKind.DNS}
    assert outages_at(picture, 29) == {(OutageKind.POWER, "ann", "bob"), (OutageKind.POWER, "bob", "eve")}


def test_hosts_without_containers_are_judged_by_their_routes() -> None:
    picture = show(replace(PARTITION, steps=(SPLIT,)))
    assert outages_at(picture, 30) == {(OutageKind.ROUTE, name, "eve") for name in NAMES[:2]}


def test_observing_does_not_change_the_run() -> None:
    report = partition().story.report
    assert play(report.scenario) == report


def test_every_format_begins_with_the_outages() -> None:
    outage = "ann and eve cannot reach each other from 5.0 s to "
    band = "\n".join(titles(next(root(partition().html).iter(f"{SVG}svg"))))
    for text in (outage, "5 s\nsplit", "25 s\nheal", "20 s\nmet: not ann1 -> eve1", "39 s\nfailed: not ann1 -> eve1"):
        assert text in band
    assert outage in partition().svg
    assert outage in partition().text.partition("  event\n")[0]
    assert outage not in Picture(partition().story, until_us=4_000_000).html
