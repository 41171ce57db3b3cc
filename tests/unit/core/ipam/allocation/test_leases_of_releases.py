"""Tests that this version and 0.1.0 can read each other's address leases, and interpret them in the same way."""

import json
from pathlib import Path

import pytest

from core.facts.keys import attachment_key, read_address_key
from core.facts.types import NAMES, AddressRecord, AttachmentRecord, put
from crdt.fact import Change
from crdt.store import Store
from tests.unit.core.ipam.allocation.address_lives import run_incarnations, stored_leases

INCARNATIONS: list[list[list[str]]] = json.loads((Path(__file__).parent / "address_lives-0.1.0.json").read_text())
ATTACHED = AttachmentRecord("02:00:00:00:00:01", ("10.32.0.1/26",), "/n/attached", False, "attach", 0)


def test_leases_are_stored_as_in_0_1_0() -> None:
    assert run_incarnations()[1] == INCARNATIONS


@pytest.mark.parametrize("number", range(len(INCARNATIONS)))
def test_only_stale_leases_in_a_0_1_0_journal_are_released(number: int) -> None:
    host, _ = run_incarnations()
    host.incarnation, host.disk = 9, Store()
    changes = [Change(key, NAMES[AddressRecord], bytes.fromhex(body)) for key, body in INCARNATIONS[number]]
    host.disk.write(host.origin, [*changes, put(attachment_key("attached", "ethwe"), ATTACHED)])
    host.crash()
    for timer in host.pending_releases:
        host.fire(timer)
    remaining = {read_address_key(key)[0] for key, _ in stored_leases(host)}
    assert remaining == {"asked", "attached", "claimed"} | ({"asked-ends-later"} if number < 2 else set())
