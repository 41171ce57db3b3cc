"""Tests that the host's incrementally updated address leases equal those rebuilt from the replicated state."""

import random

from core.context import Context
from core.facts.causes import reason_of
from core.facts.index import FactIndex
from core.facts.keys import address_key
from core.facts.types import AddressRecord, put
from core.ipam.allocation.leases import Leases
from core.types import Address, Cidr, Instant, PeerName
from crdt.fact import Fact, Origin
from crdt.store import Store
from tests.unit.core.playbook import ME, config

IDENTS = ("c1", "c2", "c3")


def context() -> Context:
    return Context(config(), Store(), FactIndex(Origin(ME, 1)), random.Random(1))


def query_results(leases: Leases) -> tuple[object, ...]:
    """Return the results of all queries."""
    at = tuple(leases.at(Address(number)) for number in range(12))
    return leases.items(), leases.between(3, 9), at, tuple(leases.of(ident) for ident in IDENTS)


def test_incrementally_updated_leases_equal_those_rebuilt_from_facts() -> None:
    ctx, entropy = context(), random.Random(7)
    leases = Leases(ctx)
    for _ in range(300):
        address, ident = Address(entropy.randrange(12)), entropy.choice(IDENTS)
        holder = leases.at(address)
        if holder is None:
            leases.take(ident, Cidr(address, entropy.choice((120, 124))), reason_of("claim"))
        elif entropy.random() < 0.7:
            leases.drop(holder, address)
        else:
            leases.drop(ident, address)
        assert query_results(leases) == query_results(Leases(ctx))


def test_dropping_one_of_two_leases_for_an_address_reveals_the_other() -> None:
    ctx = context()
    ctx.write(put(address_key("c2", Address(5)), AddressRecord(5, 120, reason_of("allocate"), 0)))
    ctx.write(put(address_key("c1", Address(5)), AddressRecord(5, 120, reason_of("allocate"), 0)))
    leases = Leases(ctx)
    assert leases.at(Address(5)) == "c2"
    leases.drop("c2", Address(5))
    assert leases.at(Address(5)) == "c1"
    assert query_results(leases) == query_results(Leases(ctx))


def test_leases_of_other_hosts_are_not_listed_as_local() -> None:
    ctx = context()
    leases = Leases(ctx)
    leases.take("c1", Cidr(Address(5), 120), reason_of("claim"))
    remote = put(address_key("c2", Address(6)), AddressRecord(6, 120, reason_of("allocate"), 0))
    ctx.facts.absorb(Origin(PeerName("other"), 1), (Fact(1, remote.key, remote.kind, remote.body),))
    assert leases.items() == ((Address(5), "c1"),)


def test_repeated_lease_keeps_its_original_timestamp_and_reason() -> None:
    ctx = context()
    ctx.at = Instant(0, 1_000)
    leases = Leases(ctx)
    leases.take("c1", Cidr(Address(5), 120), reason_of("allocate"))
    ctx.at = Instant(0, 2_000)
    leases.take("c1", Cidr(Address(5), 120), reason_of("claim"))
    assert [record for _, record in ctx.facts.of(ME, AddressRecord)] == [
        AddressRecord(5, 120, reason_of("allocate"), 1_000)
    ]
    assert len(ctx.changes) == 1
