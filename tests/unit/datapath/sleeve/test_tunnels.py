"""Tests tunnel replacement: the old tunnel is used until the new one is confirmed, and then keeps receiving briefly."""

import socket
from dataclasses import replace

import pytest

from datapath.sleeve.control import Path, SetTunnel
from datapath.sleeve.neighbour import SLEEVE, Neighbour
from datapath.sleeve.tunnels import GROW_MS, HOLD_MS, LINGER_MS, LINGERING_MAX, Tunnels

PEER, NUMBER = "02:00:00:00:00:02", 7
OLD, NEW, NEWEST = "old", "new", "newest"
NOW_MS = 1_000_000


def neighbour(session: str, number: int = NUMBER) -> Neighbour:
    wanted = SetTunnel(
        peer=PEER,
        session=session,
        outbound=True,
        number=number,
        address="192.0.2.1",
        port=6783,
        is_sealed=False,
        tries_fastdp=False,
        mtu=1376,
        incarnation=0,
        send_epoch=0,
        receive_epoch=0,
        newest=0,
    )
    return Neighbour(wanted, bytearray(32), "", 6783, NOW_MS)


def add(tunnels: Tunnels, session: str, number: int = NUMBER) -> tuple[Neighbour, tuple[Neighbour, ...]]:
    tunnel = neighbour(session, number)
    removed = tunnels.add(tunnel, bytearray(b"x" * 32), NOW_MS)
    for replaced in removed:
        tunnels.remove(replaced)
    return tunnel, removed


def report_path(tunnels: Tunnels, session: str, *, is_up: bool = True) -> None:
    tunnels.record_path(Path(session, SLEEVE, is_up, 1376 * is_up, "", ""))


def test_new_tunnel_takes_over_once_confirmed_and_the_old_one_lingers() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    report_path(tunnels, OLD)
    new, removed = add(tunnels, NEW)
    assert removed == ()
    assert tunnels.by_number[NUMBER] is tunnels.previous_in_use(NEW) is old
    assert tunnels.settle(NOW_MS) == ()
    assert tunnels.by_number[NUMBER] is old
    report_path(tunnels, NEW)
    assert tunnels.settle(NOW_MS) == ()
    assert tunnels.by_number[NUMBER] is new
    assert tunnels.previous_in_use(NEW) is None
    assert set(tunnels) == {old, new}, "both tunnels still receive"
    assert tunnels.settle(NOW_MS + LINGER_MS - 1) == ()
    assert tunnels.settle(NOW_MS + LINGER_MS) == (old,)


def test_tunnel_that_is_down_is_replaced_immediately() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    new, removed = add(tunnels, NEW)
    assert removed == (old,)
    assert tunnels.by_number[NUMBER] is new
    report_path(tunnels, NEW)
    newest, removed = add(tunnels, NEWEST)
    assert removed == ()
    report_path(tunnels, NEW, is_up=False)
    tunnels.settle(NOW_MS)
    assert tunnels.by_number[NUMBER] is newest


@pytest.mark.parametrize("has_switched", [False, True])
def test_a_third_session_does_not_remove_the_tunnel_that_the_neighbour_may_be_using(has_switched: bool) -> None:
    """The two ends do not switch to the second tunnel at the same moment."""
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    report_path(tunnels, OLD)
    new, _ = add(tunnels, NEW)
    report_path(tunnels, NEW, is_up=has_switched)
    tunnels.settle(NOW_MS)
    used, unused = (new, old) if has_switched else (old, new)
    newest, removed = add(tunnels, NEWEST)
    assert removed == ()
    assert set(tunnels.by_receiver.values()) == {old, new, newest}
    assert tunnels.settle(NOW_MS + LINGER_MS - 1) == ()
    assert tunnels.settle(NOW_MS + LINGER_MS) == (unused,)
    assert tunnels.by_number == {NUMBER: used}, "the newest is not confirmed yet"


def test_a_neighbour_that_keeps_reconnecting_has_a_limited_number_of_tunnels() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    report_path(tunnels, OLD)
    added = [add(tunnels, f"session {number}")[0] for number in range(20)]
    assert set(tunnels) == {old, *added[-1 - LINGERING_MAX :]}
    assert tunnels.by_number == {NUMBER: old}


def test_switch_to_a_new_tunnel_waits_for_its_path_mtu_discovery() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    old.sending.capacity = 1472
    report_path(tunnels, OLD)
    new, _ = add(tunnels, NEW)
    report_path(tunnels, NEW)
    tunnels.settle(NOW_MS)
    assert tunnels.by_number[NUMBER] is old
    tunnels.settle(NOW_MS + GROW_MS)
    assert tunnels.by_number[NUMBER] is new


def test_inherited_tunnel_expires_after_the_hold_time_and_its_secret_is_wiped() -> None:
    tunnels, secret = Tunnels(), bytearray(b"x" * 32)
    old = neighbour(OLD)
    tunnels.add_inherited(old, secret, NOW_MS)
    assert tunnels.newest(PEER) is None, "the agent has not configured this tunnel"
    assert tunnels.by_number[NUMBER] is old
    assert tunnels.settle(NOW_MS + HOLD_MS - 1) == ()
    assert tunnels.settle(NOW_MS + HOLD_MS) == (old,)
    tunnels.remove(old)
    assert secret == bytes(32)
    assert len(tunnels) == 0
    assert not tunnels.by_number


def test_last_of_two_inherited_tunnels_carries_frames_and_both_expire() -> None:
    tunnels = Tunnels()
    spare, used = neighbour(NEW), neighbour(OLD)
    for tunnel in (spare, used):
        tunnels.add_inherited(tunnel, bytearray(32), NOW_MS)
    assert tunnels.by_number == {NUMBER: used}
    assert set(tunnels.of(PEER)) == {spare, used}
    assert tunnels.settle(NOW_MS + HOLD_MS) == (spare, used)


def test_the_tunnel_in_use_is_handed_over_last() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    report_path(tunnels, OLD)
    new, _ = add(tunnels, NEW)
    assert tunnels.in_order_of_use() == (new, old)
    report_path(tunnels, NEW)
    tunnels.settle(NOW_MS)
    assert tunnels.in_order_of_use() == (old, new)


def test_short_id_change_does_not_reactivate_the_previous_tunnel() -> None:
    tunnels = Tunnels()
    add(tunnels, OLD)
    report_path(tunnels, OLD)
    new, _ = add(tunnels, NEW)
    report_path(tunnels, NEW)
    tunnels.settle(NOW_MS)
    tunnels.renumber(new, NUMBER + 1)
    assert tunnels.by_number == {NUMBER + 1: new}


def test_tunnel_in_use_is_found_by_the_new_short_id_of_its_neighbour() -> None:
    tunnels = Tunnels()
    old, _ = add(tunnels, OLD)
    report_path(tunnels, OLD)
    new, _ = add(tunnels, NEW, NUMBER + 1)
    assert tunnels.by_number == {NUMBER + 1: old}
    new.wanted = replace(new.wanted, number=NUMBER + 2)
    tunnels.renumber(new, NUMBER + 2)
    assert tunnels.by_number == {NUMBER + 2: old}
    assert old.receiving.number == NUMBER + 2
    tunnels.remove(old)
    assert tunnels.by_number == {NUMBER + 2: new}


def test_all_inherited_tunnels_expire_soon_after_a_new_one_takes_over() -> None:
    """One of them may predate the password, and every further handover would restart its hold time."""
    tunnels = Tunnels()
    spare, used = neighbour(OLD), neighbour(NEW)
    for tunnel in (spare, used):
        tunnels.add_inherited(tunnel, bytearray(32), NOW_MS)
    report_path(tunnels, NEW)
    add(tunnels, NEWEST)
    assert tunnels.settle(NOW_MS) == ()
    report_path(tunnels, NEWEST)
    assert tunnels.settle(NOW_MS + 1_000) == ()
    assert set(tunnels.settle(NOW_MS + 1_000 + LINGER_MS)) == {spare, used}


def test_dead_tunnel_gets_no_new_socket_while_another_one_to_that_peer_is_up() -> None:
    tunnels = Tunnels()
    spare, used = neighbour(OLD), neighbour(NEW)
    for tunnel in (spare, used):
        tunnels.add_inherited(tunnel, bytearray(32), NOW_MS)
    report_path(tunnels, NEW)
    assert tunnels.may_reconnect(spare), "it has no socket yet"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        spare.endpoint.inherit(sock, ("127.0.0.1", 6783))
        assert not tunnels.may_reconnect(spare)
        report_path(tunnels, NEW, is_up=False)
        assert tunnels.may_reconnect(spare)
