"""Tests that allocation skips an address that a foreign device uses, and that a claim of it is rejected."""

from core.events import AddressesProbed
from core.facts.types import AttachmentRecord, put
from core.ipam.allocation import duplicate_address_detection
from core.ipam.allocation.duplicate_address_detection import FOREIGN_ADDRESSES_MAX, REMEMBERED_MS
from core.types import Address, address_of
from crdt.fact import Fact, Origin
from tests.laws.ipam_cluster import Cluster, Host

FOREIGN_MAC = "02:de:ad:00:00:01"
FIRST = address_of("10.32.0.1")


def one_host(universe: str = "10.32.0.0/26") -> Host:
    return Cluster(1, universe).hosts[0]


def committed_reply(host: Host, request: int) -> str | None:
    host.commit()
    return host.reply(request)


def foreign_addresses(host: Host) -> tuple[str, ...]:
    status = host.allocator.describe()
    assert status is not None
    return status.foreign_addresses


def test_foreign_address_is_skipped_and_reported_until_it_expires() -> None:
    host = one_host()
    host.foreign_devices[FIRST] = FOREIGN_MAC
    assert committed_reply(host, host.allocate("a")) == "10.32.0.2/26"
    assert host.context.marks["probes.answered"] == 1
    assert foreign_addresses(host) == (
        f"address 10.32.0.1 is in use by an unknown device with MAC {FOREIGN_MAC}: it will not be allocated until "
        "it is removed from that device",
    )
    host.foreign_devices.clear()
    assert committed_reply(host, host.allocate("b")) == "10.32.0.3/26", (
        "the foreign address is not probed again before it expires"
    )
    host.cluster.now_ms += REMEMBERED_MS
    host.fire(duplicate_address_detection.TIMER)
    assert foreign_addresses(host) == ()
    assert committed_reply(host, host.allocate("c")) == "10.32.0.1/26"


def test_a_claim_of_a_foreign_address_is_refused_and_probed_again_each_time() -> None:
    host = one_host()
    host.foreign_devices[FIRST] = FOREIGN_MAC
    text = (
        f"address 10.32.0.1 is in use by an unknown device with MAC {FOREIGN_MAC}; remove it from that device, or use "
        "another address"
    )
    assert host.reply(host.claim("a", "10.32.0.1/26")) == f"! Unable to claim: {text}"
    assert host.context.marks["probes.claim-refused"] == 1
    host.foreign_devices.clear()
    assert committed_reply(host, host.claim("a", "10.32.0.1/26")) == ""


def test_a_foreign_address_is_skipped_even_if_the_attachment_has_a_malformed_key() -> None:
    host = one_host()
    host.foreign_devices[FIRST] = FOREIGN_MAC
    record = put("x", AttachmentRecord(FOREIGN_MAC, ("10.32.0.1/26",), "/n", True, "attach", 0))
    host.context.facts.absorb(Origin("f0:00:00:00:00:01", 1), (Fact(1, record.key, record.kind, record.body),))
    assert committed_reply(host, host.allocate("a")) == "10.32.0.2/26"


def test_an_address_under_probe_is_not_assigned_to_others() -> None:
    host = one_host()
    host.is_network_slow = True
    first, second, third = host.allocate("a"), host.allocate("b"), host.claim("c", "10.32.0.1/26")
    assert list(host.probes.values()) == [(FIRST,), (address_of("10.32.0.2"),)]
    status = host.allocator.describe()
    assert status is not None
    assert status.pending[0].why == "duplicate address detection is in progress for 10.32.0.1"
    host.complete_probe(1)
    assert committed_reply(host, first) == "10.32.0.1/26"
    assert host.reply(third) == "! Unable to claim: address 10.32.0.1 is already owned by a"
    host.complete_probe(2)
    assert committed_reply(host, second) == "10.32.0.2/26"


def test_allocation_cancelled_during_a_probe_leaves_no_reservation() -> None:
    host = one_host()
    host.is_network_slow = True
    request = host.allocate("a")
    host.cancel(request)
    host.complete_probe(1)
    assert host.allocator.held("a") == ()
    host.is_network_slow = False
    assert committed_reply(host, host.allocate("b")) == "10.32.0.1/26"


def test_an_existing_lease_is_not_probed_again() -> None:
    host = one_host()
    assert committed_reply(host, host.allocate("a")) == "10.32.0.1/26"
    host.foreign_devices[FIRST] = FOREIGN_MAC
    assert committed_reply(host, host.allocate("a")) == "10.32.0.1/26"


def test_late_probe_reply_is_reported_as_a_conflict_with_the_container() -> None:
    host = one_host()
    host.allocate("a")
    host.do(lambda: host.allocator.probed(AddressesProbed(1, ((FIRST, FOREIGN_MAC),))))
    (line,) = foreign_addresses(host)
    assert line.endswith(
        f"with MAC {FOREIGN_MAC}, but is also assigned to a on this host: remove it from that device, or restart a"
    )


def test_allocation_fails_naming_a_device_that_answers_every_probe() -> None:
    host = one_host("10.32.0.0/22")
    host.foreign_devices.update((Address(FIRST + number), FOREIGN_MAC) for number in range(1000))
    reply = host.reply(host.allocate("a"))
    assert reply is not None
    assert reply.startswith(
        f"! unknown devices answer for {FOREIGN_ADDRESSES_MAX} addresses, most recently: address 10.32."
    )
    assert FOREIGN_MAC in reply
