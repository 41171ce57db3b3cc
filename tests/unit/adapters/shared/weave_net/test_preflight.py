"""Tests the checks that keep a migration from cutting off other hosts."""

import contextlib
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.saved_config import CONFIG, KEY
from adapters.shared.weave_net.preflight import (
    check_first_host,
    gateway_obstacle,
    ring_difference,
    set_earlier_trial_aside,
)
from adapters.shared.weave_net.report import OldReport, RingEntry, parse_report
from tests.unit.adapters.shared.weave_net.sample_reports import document

RING = [("10.32.0.0", 256, "a")]


@pytest.mark.parametrize(
    ("links", "message"),
    [
        (["a-b"], "no connection to a migration gateway: start one"),
        (["a-gateway", "b-a"], "b can reach the gateway only through this host"),
    ],
)
def test_host_cannot_migrate_without_a_gateway_or_while_it_relays_to_it(links: list[str], message: str) -> None:
    with pytest.raises(Failure, match=message):
        check_first_host(parse_report(document("a", *links)), "start one")


def test_first_host_must_accept_connections() -> None:
    with socket.socket() as first:
        first.bind(("127.0.0.1", 0))
        report = parse_report(document("a", "a-gateway", "b-gateway", port=first.getsockname()[1]))
        with pytest.raises(Failure, match="Connection refused; nothing was changed"):
            check_first_host(report, "")
        first.listen()
        check_first_host(report, "")


@pytest.mark.parametrize(
    ("links", "has_ring", "obstacle"),
    [
        (["gateway-a", "a-b"], True, "the gateway has no connection to b"),
        (["gateway-a", "gateway-b"], False, "the gateway has not received the IPAM ring"),
        (["gateway-a", "gateway-b"], True, ""),
    ],
)
def test_gateway_needs_the_ring_and_its_own_paths_to_all_hosts(links: list[str], has_ring: bool, obstacle: str) -> None:
    seen, before = document("gateway", *links, ring=RING if has_ring else ()), document("a", "a-b", ring=RING)
    assert gateway_obstacle(parse_report(seen), parse_report(before)) == obstacle


def test_second_gateway_is_refused() -> None:
    with pytest.raises(Failure, match="use --first on one host only"):
        gateway_obstacle(parse_report(document("gateway", "gateway-gateway2")), parse_report(document("a")))


def with_ring(entries: str) -> OldReport:
    """Return a report of the router `a`. Each entry has one character each for token, owner and version."""
    ring = tuple(RingEntry(f"10.32.0.{token}", owner, int(version)) for token, owner, version in entries.split())
    return replace(parse_report(document("a")), ring=ring)


@pytest.mark.parametrize("seen", ["0a1 4b1", "0a0 4b7", "0a1 4c2", "0a1 4b2 6a0"])
def test_ring_in_which_ranges_have_moved_is_the_same(seen: str) -> None:
    assert ring_difference(with_ring(seen), with_ring("0a1 4b1")) == ""


@pytest.mark.parametrize("seen", ["0a1 4c1", "0a1 4c0", "0a1 3b1", "0c5 4b1"])
def test_ring_that_cannot_have_evolved_from_the_routers_is_refused(seen: str) -> None:
    assert "disagree about the owner of 10.32.0." in ring_difference(with_ring(seen), with_ring("0a1 4b1"))


@pytest.mark.parametrize("error", ["IP allocation was seeded by different peers (received: [c])", "connection refused"])
def test_gateway_is_refused_at_once_only_if_it_has_met_another_ring(error: str) -> None:
    seen = document("gateway", "gateway-a")
    seen["Router"]["Connections"] = [{"Address": "192.0.2.3:6783", "State": "failed", "Info": error}]
    with pytest.raises(Failure, match=r"192\.0\.2\.3") if "seeded" in error else contextlib.nullcontext():
        gateway_obstacle(parse_report(seen), parse_report(document("a")))


def test_state_and_key_of_an_earlier_trial_are_renamed_once(tmp_path: Path) -> None:
    ours = [JOURNAL_FILE, f"{JOURNAL_FILE}-wal", CONFIG, KEY]
    for name in (*ours, "weave-netdata.db"):
        (tmp_path / name).touch()
    for _ in range(2):
        set_earlier_trial_aside(tmp_path)
    assert {file.name for file in tmp_path.iterdir()} == {
        "weave-netdata.db",
        *(f"before-import.{name}" for name in ours),
    }


@pytest.mark.parametrize("owner", ["a", "lost"])
def test_gateway_of_the_only_running_router_needs_no_ring(owner: str) -> None:
    router = parse_report(document("a", ring=[("10.32.0.0", 128, "a"), ("10.32.0.128", 128, owner)]))
    gateway = parse_report(document("gateway"))
    assert gateway_obstacle(gateway, router) == ""
    assert ring_difference(gateway, router) == ""
