"""Tests that `weave reset` transfers all of a host's address blocks to a successor, without losing a pending grant."""

from core.config import SeedMode
from core.events import Leave
from core.facts.types import AttachmentRecord, HomeRecord, put
from core.persistence.previous_incarnations import previous_facts
from core.types import address_of
from tests.laws.ipam_cluster import Cluster, Host


def leave(host: Host) -> int:
    request = host.cluster.new_request()
    host.do(lambda: host.allocator.leave(request, Leave()))
    return request


def shares(host: Host) -> list[tuple[str, int]]:
    status = host.allocator.describe()
    assert status is not None
    return [(owner.nickname, owner.addresses) for owner in status.owners]


def three_hosts() -> tuple[Cluster, Host, Host, Host]:
    cluster = Cluster(3)
    cluster.settle()
    return (cluster, *cluster.hosts)


def test_reset_transfers_all_blocks_to_the_lowest_peer_and_awaits_confirmation() -> None:
    cluster, h1, h2, last = three_hosts()
    last.allocate("c")
    request = leave(last)
    last.commit()
    assert last.reply(request) is None
    cluster.exchange()
    assert last.leases_by_address() != {}, "leases are kept until the successor confirms"
    cluster.settle(1000)
    assert last.reply(request) == ""
    assert last.leases_by_address() == {}
    assert shares(h1) == [("h1", 48), ("h2", 16)]
    assert last.reply(last.allocate("late")) == "! this host is being reset"
    assert h2.is_up


def expire_handover(last: Host) -> None:
    last.cluster.now_ms += 10_000
    last.fire("ipam/leave")


def test_reset_tries_the_next_successor_after_a_timeout() -> None:
    cluster, h1, h2, last = three_hosts()
    last.allocate("c")
    request = leave(last)
    last.commit()
    cluster.partition(h1)
    expire_handover(last)
    cluster.exchange()
    cluster.settle(1000)
    assert last.reply(request) == ""
    assert last.leases_by_address() == {}
    assert shares(h2) == [("h2", 31), ("h1", 33)], "the unresponsive host keeps the address that was offered to it"
    cluster.heal()
    cluster.settle(1000)
    assert shares(h1) == [("h1", 33), ("h2", 31)], "the unresponsive host learns of the transfer from the successor"


def test_reset_fails_with_advice_if_no_successor_confirms() -> None:
    _, _, _, last = three_hosts()
    request = leave(last)
    expire_handover(last)
    assert last.reply(request) is None
    expire_handover(last)
    assert last.reply(request) == (
        "! no peer has confirmed taking over this host's addresses (tried: h1, h2): try again when 'weave status "
        "connections' shows them, or run 'weave reset --force' here and then 'weave rmpeer' on another host; that "
        "reset disconnects this host's containers and deletes its state"
    )
    retry = last.allocate("c")
    last.commit()
    assert last.reply(retry) == "10.32.0.48/26", "the host keeps allocating, without the addresses that it offered"


def test_a_successor_must_confirm_even_if_no_address_is_free() -> None:
    cluster, _, _, last = three_hosts()
    for index in range(last.allocator.describe().parts[0].free - 1):
        last.allocate(f"c{index}")
    first = leave(last)
    expire_handover(last)
    expire_handover(last)
    assert str(last.reply(first)).startswith("! no peer has confirmed")
    for container in last.leases_by_address().values():
        last.do(lambda container=container: last.allocator.release(container, last.allocator.held(container)))
    retry = leave(last)
    last.commit()
    assert last.reply(retry) is None, "no other host knows of the earlier grants yet"
    cluster.settle(1000)
    assert last.reply(retry) == ""


def test_addresses_of_containers_are_not_granted_while_the_reset_can_be_cancelled() -> None:
    cluster, h1, _, last = three_hosts()
    last.allocate("c")
    leave(last)
    cluster.exchange()
    expire_handover(last)
    expire_handover(last)
    for index in range(47):
        h1.allocate(f"x{index}")
    cluster.settle()
    assert last.leases_by_address() == {address_of("10.32.0.48"): "c"}
    cluster.check_holders()


def test_reset_leaves_no_leases_or_attachments_for_the_next_incarnation() -> None:
    cluster, h1, _, last = three_hosts()
    last.allocate("c")
    last.do(lambda: last.context.write(put("att/c/ethwe", AttachmentRecord("", (), "/n", False, "attach", 0))))
    cluster.settle()
    leave(last)
    cluster.settle()
    last.wipe()
    cluster.exchange()
    assert [(key, body) for key, body in previous_facts(last.context) if key.startswith(("ip/", "att/"))] == []
    assert shares(h1) == [("h1", 48), ("h2", 16)]


def test_reset_of_a_host_without_a_ring_deletes_its_attachments() -> None:
    cluster = Cluster(1, mode=SeedMode("consensus", count=3))
    (host,) = cluster.hosts
    host.do(
        lambda: host.context.write(put("att/c/ethwe", AttachmentRecord("", ("10.2.1.1/24",), "/n", False, "attach", 0)))
    )
    request = leave(host)
    host.commit()
    assert host.reply(request) == ""
    assert list(host.context.facts.of(host.name, AttachmentRecord)) == []


def test_a_range_that_arrives_during_the_last_step_is_handed_over_too() -> None:
    cluster, h1, h2, last = three_hosts()
    request = leave(last)
    while last.context.facts.of(last.name, HomeRecord):
        cluster.exchange()
    h2.do(lambda: h2.allocator.space.grant_one(last.name))
    cluster.settle(1000)
    assert last.reply(request) == ""
    assert "h3" not in dict(shares(h1))


def test_a_successor_that_has_passed_the_first_address_on_in_its_own_reset_gets_no_more() -> None:
    cluster, h1, h2, last = three_hosts()
    first = leave(h1)
    while h1.context.facts.of(h1.name, HomeRecord):
        cluster.exchange()
    second = leave(last)
    cluster.settle(1000)
    assert (h1.reply(first), last.reply(second)) == ("", "")
    assert shares(h2) == [("h2", 64)]


def test_second_concurrent_reset_is_rejected() -> None:
    _, _, _, last = three_hosts()
    leave(last)
    assert last.reply(leave(last)) == "! a reset of this host is already in progress"


def test_reset_fails_and_keeps_the_blocks_if_no_peer_is_reachable() -> None:
    cluster, _, _, last = three_hosts()
    cluster.partition(last)
    reply = last.reply(leave(last))
    assert reply is not None
    assert reply.startswith("! no peer is reachable")
    assert last.owned_blocks() != []
