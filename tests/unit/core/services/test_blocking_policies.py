"""Tests the note about a network policy that blocks an export."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from core.events import PolicySet, UnderlayChanged
from core.services import blocking_policies
from core.types import Instant
from tests.unit.core.services.service_host import Host, export

CONTAINERS = {"podSelector": {}}


def block(cidr: str, *excepts: str) -> object:
    return {"ipBlock": {"cidr": cidr, "except": excepts}}


def host_allowing(*peers: object, keeps_client_address: bool = True) -> Host:
    """Return a host that exports its container `web`, with a policy that admits these peers."""
    host = Host()
    host.process(host.book.happens(UnderlayChanged(("192.0.2.1/24",), 1376, (1376,))))
    host.healthy["10.32.0.7:80"] = (host.attach("web", "10.32.0.7/24"),)
    host.run_command(replace(export("site", "80", "web"), keeps_client_address=keeps_client_address))
    host.check_paths()
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "p"}}
    document = json.dumps({**head, "spec": {"podSelector": {}, "ingress": [{"from": peers}]}})
    host.run_command(PolicySet((document,), "anna"))
    return host


def notes(host: Host) -> str:
    [service] = host.book.replica.describe(Instant(host.book.now_ms, 0)).services
    assert service.problem == "", "a note raises no alert"
    return "".join(service.caveats)


@pytest.mark.parametrize(
    ("peer", "is_blocked"),
    [
        (CONTAINERS, True),
        (block("192.0.2.1/32"), True),
        (block("10.32.0.0/24"), True),
        (block("2001:db8::/32"), True),
        (block("192.0.2.0/24"), False),
        (block("203.0.113.7/32"), False),
        (block("203.0.113.0/24", "203.0.113.0/26", "203.0.113.128/25"), False),
        (block("0.0.0.0/0"), False),
    ],
)
def test_export_that_keeps_the_address_needs_a_policy_for_some_outside_client(peer: object, is_blocked: bool) -> None:
    assert ("denies all outside clients" in notes(host_allowing(peer))) == is_blocked


def test_masquerading_export_is_noted_unless_the_policy_allows_its_host() -> None:
    note = notes(host_allowing(block("203.0.113.7/32"), keeps_client_address=False))
    assert note.startswith("a network policy denies the connections that me forwards")
    assert note.endswith(" 10.32.0.7:80/tcp'")
    assert notes(host_allowing(block("192.0.2.1/32"), keeps_client_address=False)) == ""


@pytest.mark.parametrize("limit", ["PAIRS_MAX", "CLIENTS_MAX", "VERDICTS_MAX"])
def test_nothing_is_claimed_beyond_a_limit(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(blocking_policies, limit, 0)
    assert notes(host_allowing(CONTAINERS)) == ""
