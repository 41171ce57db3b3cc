"""Tests that a placement is typed once: the real planner runs on three hosts that publish their declarations."""

import random
from dataclasses import dataclass, field, replace

import pytest

from adapters.shared import declaration_line
from adapters.shared.command_line import Failure
from adapters.tools.compose.following import Published
from adapters.tools.compose.identity import translated
from adapters.tools.compose.plan import Plan, Request, plan_up, refuse_risks, summary
from adapters.tools.compose.situation import Host, Situation
from adapters.tools.compose.stored import Applied, Stored
from core.containers.description import Declaration
from core.facts.types import ProjectRecord
from tests.unit.adapters.tools.compose.situations import PEERS, shop, situation

FIRST, SECOND, THIRD = "a=db b=web c=", "a=db b= c=web", "a=db,web b= c="


@dataclass
class Machine:
    nickname: str
    is_connected: bool = True
    writes_serial: bool = True
    """The placements that releases up to 0.17.0 have stored have none."""
    stored: Stored = field(default_factory=Stored)
    applied: Applied | None = None
    declaration: Declaration = field(default_factory=lambda: Declaration("shop"))


class Shop:
    def __init__(self, words: str = FIRST) -> None:
        self.machines = {name: Machine(name) for name in "abc"}
        self.records: dict[str, ProjectRecord] = {}
        if words:
            self.up("a", words)
            self.follow()

    def up(self, at: str, words: str = "", *, is_forced: bool = False, gossips: bool = True) -> Plan:
        machine, request = self.machines[at], Request(words.split(), is_forced)
        published = Published(machine.declaration, self.records) if machine.writes_serial else None
        plan = plan_up(shop(), self._situation(at), request, published)
        refuse_risks(plan, request)
        machine.stored, machine.applied = plan.contents.stored, plan.contents.applied
        machine.declaration = declaration_line.decode(
            "shop", declaration_line.encode(plan.contents.declaration).encode()
        )
        if gossips:
            self.gossip(at)
        return plan

    def gossip(self, at: str) -> None:
        own = self.machines[at].declaration
        self.records[PEERS[at]] = ProjectRecord("1", own.host, own.words, own.placement, serial=own.serial)

    def advice(self, at: str, words: str, *, is_forced: bool = False) -> str:
        return next(line for line in self.summary(at, words, is_forced=is_forced) if line.startswith("  ")).strip()

    def summary(self, at: str, words: str, *, is_forced: bool = False) -> list[str]:
        before = self._situation(at)
        return list(summary(self.up(at, words, is_forced=is_forced), before, Request(words.split(), is_forced)))

    def follow(self) -> list[str]:
        return [placement_of(self.up(name)) for name in self.machines]

    def _situation(self, at: str) -> Situation:
        ordered = sorted(self.machines.items(), key=lambda item: item[0] != at)
        hosts = [Host(it.nickname, it.is_connected or name == at, PEERS[name]) for name, it in ordered]
        machine = self.machines[at]
        fields = {"stored": machine.stored, "applied": machine.applied, "claimed": machine.declaration.claims}
        return translated(shop(), situation(me=machine.nickname, hosts=hosts, **fields))


def placement_of(plan: Plan) -> str:
    return " ".join(plan.contents.stored.placement)


def notes_of(plan: Plan) -> str:
    return "\n".join(note for note in plan.notes if "follow" in note)


@pytest.mark.parametrize("seed", range(30))
def test_after_any_history_a_placement_that_is_typed_on_one_host_reaches_all(seed: int) -> None:
    chance, network = random.Random(seed), Shop()
    for _ in range(8):
        at = chance.choice("abc")
        network.up(at, chance.choice(("", FIRST, SECOND, THIRD)), gossips=chance.random() < 0.6)
    for at in "abc":
        network.gossip(at)
    words = chance.choice((FIRST, SECOND, THIRD))
    network.up(chance.choice("abc"), words)
    assert network.follow() == [words] * 3

    declarations = [it.declaration for it in network.machines.values()]
    for at in "abc":
        assert notes_of(network.up(at, chance.choice(("", words)))) == ""
    assert [it.declaration for it in network.machines.values()] == declarations, "a repeated command changes nothing"


def test_only_the_hosts_that_lack_a_placement_are_told_to_apply_it() -> None:
    network = Shop()
    assert network.summary("a", SECOND)[3].startswith("On b, c, run this")
    assert network.summary("b", SECOND)[3].startswith("On c, run this")
    network.machines["a"].is_connected = False
    assert network.summary("c", SECOND)[3:] == []


def test_a_host_that_has_applied_the_same_arguments_to_other_services_is_told_to_run_them_again() -> None:
    network = Shop()
    network.records[PEERS["b"]] = replace(network.records[PEERS["b"]], placement=("db a",))
    assert network.summary("a", FIRST)[3].startswith("On b, run this")


def test_a_followed_placement_is_named() -> None:
    network = Shop()
    network.up("c", SECOND)
    assert notes_of(network.up("b")) == f"following the placement that c has applied: {SECOND}"


def test_the_same_arguments_in_another_order_are_not_newer() -> None:
    network = Shop(THIRD)
    assert network.up("b", "c= b= a=web,db").contents.declaration.serial == 1


@pytest.mark.parametrize("is_forced", [False, True])
def test_no_host_follows_a_move_of_data_that_a_bystander_has_forced(is_forced: bool) -> None:
    network = Shop()
    network.up("c", "a= b=db,web c=", is_forced=True)
    for plan in (network.up(at, is_forced=is_forced) for at in "ab"):
        assert placement_of(plan) == FIRST
        assert notes_of(plan).endswith("If it is right, run: weave compose-up a= b=db,web c=")


def test_concurrent_placements_are_named_and_not_followed() -> None:
    network = Shop()
    network.up("b", THIRD, gossips=False)
    network.up("c", SECOND)
    network.gossip("b")
    plan = network.up("a")
    assert (placement_of(plan), notes_of(plan).count("another one is equally new")) == (FIRST, 2)


def test_the_placement_of_a_lost_host_is_neither_followed_nor_advised() -> None:
    network = Shop()
    network.up("c", THIRD)
    network.machines["c"].is_connected = False
    plan = network.up("b")
    assert placement_of(plan) == FIRST
    assert notes_of(plan).endswith("no connected host has applied it")


def test_no_service_stops_in_favour_of_a_host_that_is_down() -> None:
    network = Shop()
    network.up("a", SECOND)
    network.machines["c"].is_connected = False
    plan = network.up("b")
    assert placement_of(plan) == FIRST
    assert "web would move to c, which is not connected" in notes_of(plan)


def test_a_host_that_was_dropped_does_not_follow_an_older_placement() -> None:
    network = Shop()
    network.up("a", SECOND)
    network.up("b", "a=db b=web")
    plan = network.up("c")
    assert placement_of(plan) == FIRST
    assert notes_of(plan).endswith("it does not name this host")


def test_a_placement_is_not_followed_after_its_hosts_have_swapped_their_nicknames() -> None:
    network = Shop()
    network.up("b", THIRD)
    network.machines["b"].nickname, network.machines["c"].nickname = "c", "b"
    plan = network.up("a")
    assert placement_of(plan) == "a=db c=web b="
    assert notes_of(plan).endswith("has been renamed since")


def test_a_changed_weave_yaml_applies_and_stays() -> None:
    network = Shop()
    network.up("c", SECOND)
    machine = network.machines["b"]
    machine.stored = replace(machine.stored, placement=THIRD.split())
    assert [placement_of(network.up("b")) for _ in range(2)] == [THIRD, THIRD]


def test_a_directory_without_the_weave_yaml_of_the_last_run_follows_nothing() -> None:
    network = Shop()
    network.up("c", SECOND)
    network.machines["b"].stored = Stored()
    with pytest.raises(Failure, match=f"c has applied the placement {SECOND}, .*\n.*restore weave.yaml"):
        network.up("b")


def test_projects_that_only_share_their_name_ignore_each_other() -> None:
    network = Shop("")
    assert [network.up(at, at).contents.declaration.serial for at in "abab"] == [1, 1, 1, 1]
    with pytest.raises(Failure, match=r"^shop has no stored placement"):
        network.up("c")


def test_a_placement_without_a_serial_is_followed_by_a_new_host_and_then_superseded() -> None:
    network = Shop("")
    network.machines["a"].writes_serial = False
    network.up("a", FIRST)
    assert network.follow() == [FIRST] * 3
    network.up("b", SECOND)
    assert network.follow() == [FIRST, SECOND, SECOND]


def test_the_advice_has_arguments_only_for_hosts_that_would_not_follow() -> None:
    network = Shop()
    assert network.advice("a", SECOND) == "weave compose-up"
    assert network.advice("a", "a=db,web b=") == "weave compose-up a=db,web b=", "c is no longer named"
    network.machines["c"].is_connected = False
    assert network.advice("a", SECOND) == f"weave compose-up {SECOND}"
    network.machines["c"].is_connected = True
    assert network.advice("a", "a= b c=", is_forced=True) == "weave compose-up --force a= b c="
