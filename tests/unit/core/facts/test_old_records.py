"""Tests what the facts of a dead host with an earlier release still mean."""

from dataclasses import replace

import msgpack
import pytest

from core.compose.claim_facts import claims_in_force
from core.facts.keys import container_key, data_key, inventory_key, project_key
from core.facts.old_records import containers_with_jobs
from core.facts.types import DataClaimRecord, InventoryRecord, ServiceRecord, parse, put
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.golden.record import CONTAINER, GAME, MAIL, PROJECT
from tests.unit.core.playbook import HIGH, LOW

DB_ON_HOST1 = replace(PROJECT, version="0.16.0")


def hosts_with_data(*facts: tuple) -> list[str]:
    context = context_of()
    for peer, key, record in facts:
        publish(context, peer, put(key, record))
    return [claim.host for claim in claims_in_force(context.facts)]


@pytest.mark.parametrize(("version", "hosts"), [("0.11.0", ["host1"]), ("0.16.0", ["host1"]), ("0.17.0", [])])
def test_placement_from_before_claims_is_the_sign_of_a_database(version: str, hosts: list[str]) -> None:
    assert hosts_with_data((HIGH, project_key("shop"), replace(PROJECT, version=version))) == hosts


def test_claim_that_a_downgraded_host_has_left_ends_if_its_placement_shows_a_move() -> None:
    claim = DataClaimRecord("host1", generation=1, placed_on=("host1",), named=("host1", "host2"), has_data=True)
    moved = replace(DB_ON_HOST1, placement=("db host2", "web host2"))
    assert hosts_with_data(
        (HIGH, data_key("shop", "db", HIGH), claim),
        (HIGH, project_key("shop"), moved),
        (LOW, project_key("shop"), replace(moved, host="host2")),
    ) == ["host2"]


@pytest.mark.parametrize("record", [GAME, MAIL], ids=["on a network", "with the client's address"])
def test_kind_of_a_service_is_read_from_either_field(record: ServiceRecord) -> None:
    stored = put("svc/x", record)
    values = msgpack.unpackb(stored.body)
    plain = {name: value for name, value in values.items() if not name.endswith("_kind")} | {"kind": "export"}
    assert parse(stored.kind, stored.body) == parse(stored.kind, msgpack.packb(plain)) == record


@pytest.mark.parametrize(
    ("version", "state", "has_succeeded"),
    [("0.9.0", "stopped", True), ("0.9.0", "ready", False), ("0.10.0", "stopped", False)],
)
def test_only_a_stopped_container_from_before_jobs_may_have_succeeded(
    version: str, state: str, has_succeeded: bool
) -> None:
    context, record = context_of(), replace(CONTAINER, state=state, has_succeeded=False)
    publish(context, HIGH, put(inventory_key(), InventoryRecord(version)), put(container_key("c0ffee"), record))
    assert [it.has_succeeded for _, it in containers_with_jobs(context.facts, HIGH)] == [has_succeeded]
