"""Tests that `weave compose-up` knows hosts by their peer names. It runs on the first host of each network."""

import json

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import agent
from adapters.tools.compose.identity import translated
from adapters.tools.compose.plan import Request, summary
from adapters.tools.compose.situation import Host
from tests.unit.adapters.tools.compose.situations import (
    HOSTS,
    PEERS,
    VOLUME_HERE,
    after,
    after_0_11,
    copied,
    here,
    on,
    plan,
    shop,
    situation,
)


def network(connected: str, unreachable: str = "") -> dict:
    """Return the fields of a situation with these hosts, each as `NICKNAME:MACHINE`."""
    hosts = []
    for word in f"{connected} {unreachable}".split():
        nickname, machine = word.split(":")
        hosts.append(Host(nickname, word in connected.split(), PEERS[machine]))
    return {"me": hosts[0].name, "hosts": hosts}


NEW_A = network("a:d b:b")
NEW_A_BESIDE_OLD = network("a:d b:b", unreachable="a:a") | on("a", state="unreachable")
NEW_B = network("a:a b:e", unreachable="b:b")
FROM_STAGING = {"stored": after("a=db b", **network("a:e b:f"))["stored"]}
OLD_A, OLD_B = (f"{name} ({PEERS[name]})" for name in "ab")

MOVES = {
    "a new machine": ("", NEW_A_BESIDE_OLD | copied("a=db b"), f"{OLD_A} to a"),
    "a new machine without weave.yaml": ("a=db b", NEW_A_BESIDE_OLD, f"{OLD_A} to a"),
    "a new machine after rmpeer": ("", NEW_A | copied("a=db b"), f"{OLD_A} to a"),
    "a new machine with both files from a backup": ("", NEW_A | after("a=db b"), f"{OLD_A} to a"),
    "another host's replacement": ("", NEW_B | after("b=db a"), f"{OLD_B} to b"),
    "the same with its weave.yaml": (
        "",
        NEW_B | after("b=db a") | {"stored": after("b=db a", **NEW_B)["stored"]},
        f"{OLD_B} to b",
    ),
    "a replacement after a run without the host": (
        "",
        NEW_B | after("", **after("b=db a"), **network("a:a")),
        f"{OLD_B} to b",
    ),
    "this host takes a lost host's nickname": ("", network("b:a") | after("b=db a"), f"{OLD_B} to b"),
    "the old arguments after a swap": ("a=db b", network("b:a a:b") | after("a=db b"), "b to a"),
}
NO_MOVES = {
    "a rename": (network("attic:a b:b") | after("a=db b"), "attic=db b"),
    "a rename after 0.11.0": (network("attic:a b:b") | after_0_11("a=db b"), "attic=db b"),
    "another host's rename": (network("a:a attic:b") | after("b=db a"), "attic=db a"),
    "a rename since the copy": (network("a:a attic:b") | copied("b=db a"), "attic=db a"),
    "a swap": (network("b:a a:b") | after("a=db b"), "b=db a"),
    "a swap with the newer weave.yaml": (
        network("b:a a:b") | after("a=db b") | {"stored": after("b=db a", **network("a:b b:a"))["stored"]},
        "b=db a",
    ),
    "a replaced host without data": (NEW_A | copied("b=db a"), "b=db a"),
    "another replaced host without data": (NEW_B | after("a=db b"), "a=db b"),
    "a rejoined host": (NEW_A_BESIDE_OLD | after("a=db b") | here(is_running=False), "a=db b"),
    "a rejoined host after down": (NEW_A_BESIDE_OLD | after("a=db b") | VOLUME_HERE, "a=db b"),
    "a host that has rejoined with 0.11.0": (NEW_A_BESIDE_OLD | after_0_11("a=db b") | VOLUME_HERE, "a=db b"),
    "a rejoined replica": (NEW_B | after("a b") | on("b", peer=PEERS["e"]), "a b"),
    "a forced replacement": (NEW_A_BESIDE_OLD | after("a=db b", **NEW_A_BESIDE_OLD) | copied("a=db b"), "a=db b"),
    "a successor that is off": (network("a:a", unreachable="b:b b:e") | after("b=db a", **NEW_B), "b=db a"),
    "weave.yaml from other machines": (after("a=db b") | FROM_STAGING, "a=db b"),
    "the same after a rename": (network("attic:a b:b") | after("a=db b") | FROM_STAGING, "attic=db b"),
}


@pytest.mark.parametrize("case", MOVES)
def test_another_machine_under_the_same_nickname_is_a_move(case: str) -> None:
    words, fields, hosts = MOVES[case]
    (risk,) = plan(words, **fields).risks
    assert f"db would move from {hosts} " in risk.text


@pytest.mark.parametrize("case", NO_MOVES)
def test_the_stored_placement_follows_its_machines_without_force(case: str) -> None:
    fields, words = NO_MOVES[case]
    first = plan("", **fields)
    repeated = plan("", **(fields | after("", **fields)))
    assert (first.risks, repeated.risks) == ([], [])
    assert first.contents.stored.placement == repeated.contents.stored.placement == words.split()


def test_a_weave_yaml_from_elsewhere_still_decides_the_placement() -> None:
    contents = plan("", **(after("a b=") | FROM_STAGING)).contents
    assert contents.applied.placement["web"] == ["b"]
    assert contents.stored.peers == {"a": PEERS["a"], "b": PEERS["b"]}


def test_a_clone_leaves_the_services_to_its_original() -> None:
    fields = network("clone:d a:a b:b") | after("a=db b") | here() | on("a")
    assert plan("", **fields).contents.applied.here == []


def test_a_rename_is_reported_as_that_and_as_nothing_else() -> None:
    fields = network("a:a attic:b") | after("b=db a")
    result = plan("attic=db a", **fields)
    assert result.notes == ["the host b has been renamed to attic"]
    *_, advice = summary(result, translated(shop(), situation(**fields)), Request(["attic=db", "a"]))
    assert advice == "  weave compose-up attic=db a"
    with pytest.raises(Failure, match="'b' has been renamed to 'attic'"):
        plan("b=db a", **fields)


def test_nobody_is_sent_to_a_replaced_host() -> None:
    fields = NEW_B | after("a=db b") | on("b", "web")
    assert OLD_B not in "".join(summary(plan("", **fields), translated(shop(), situation(**fields)), Request(["a=db"])))


def test_the_containers_of_a_namesake_are_those_of_another_host(monkeypatch: pytest.MonkeyPatch) -> None:
    service = {"Project": "shop", "Service": "db"}
    containers = [{"Name": "shop-db-1", "Host": "a", "Peer": PEERS[it], "State": "ready", **service} for it in "ade"]
    monkeypatch.setattr(agent, "fetch_projects", lambda: [service | {"Containers": containers[:2]}])
    monkeypatch.setattr(agent, "send_request_raw", lambda *_: json.dumps(containers))
    assert [replica.peer for replica in agent.all_replicas("shop", HOSTS[0])["db"]] == [PEERS["d"], PEERS["e"]]
