"""Tests each forwarding rule of the simulator's packet model. `tests/kernel` compares it with the real kernel."""

from dataclasses import replace

import pytest

from sim.world.packets import (
    EVERYBODY,
    TRACE_HOPS_MAX,
    TTL,
    Branch,
    Exit,
    Frame,
    PacketTrace,
    Place,
    Plug,
    Tables,
    send,
)

A, B, C = 0, 1, 2


def mac(host: int) -> str:
    return f"02:00:00:00:00:{host + 1:02x}"


def address(host: int) -> str:
    return f"10.0.0.{host + 1}"


def underlay(source: int, target: str) -> tuple[int, str] | None:
    return int(target.rpartition(".")[2]) - 1, address(source)


def table(host: int, hops: dict[int, int], trees: dict[int, tuple[int | None, tuple[int, ...]]]) -> Tables:
    """Return the tables of a host with one container. Hosts are given by index; a short ID is the index plus one."""
    return Tables(
        number=host + 1,
        has_port=True,
        is_joined=True,
        hops={target + 1: Exit(address(via), via + 1) for target, via in hops.items()},
        trees={source + 1: branch(parent, children) for source, (parent, children) in trees.items()},
        plugs={7: Plug((f"c{host}", "ethwe"), mac(host), 7, True, True, True)},
        macs={},
    )


def branch(parent: int | None, children: tuple[int, ...]) -> Branch:
    exits = tuple(Exit(address(child), child + 1) for child in children)
    return Branch(None, exits) if parent is None else Branch(address(parent), exits, parent + 1)


def line() -> list[Tables]:
    """Return the tables for the line topology A–B–C."""
    return [
        table(A, {B: B, C: B}, {A: (None, (B,)), B: (B, ()), C: (B, ())}),
        table(B, {A: A, C: C}, {A: (A, (C,)), B: (None, (A, C)), C: (C, (A,))}),
        table(C, {A: B, B: B}, {A: (B, ()), B: (B, ()), C: (None, (B,))}),
    ]


def with_learned_macs(tables: list[Tables], host: int, **locations: Place) -> list[Tables]:
    known = {mac("ABC".index(name)): location for name, location in locations.items()}
    return [replace(item, macs=known) if index == host else item for index, item in enumerate(tables)]


def received(trace: PacketTrace) -> dict[int, int]:
    return {host: count for (host, _), count in trace.copies.items()}


def drop_reasons(trace: PacketTrace) -> list[tuple[int, str]]:
    return [(drop.host, drop.why) for drop in trace.drops]


def test_broadcast_follows_the_tree_and_every_host_learns_the_source_mac() -> None:
    trace = send(line(), A, 7, Frame(mac(A), EVERYBODY), underlay)
    assert received(trace) == {B: 1, C: 1}
    assert trace.arrivals == {B: 1, C: 1}
    assert trace.hops == ((A, B), (B, C))
    assert trace.learnt == ((A, mac(A), Place(0, 7)), (B, mac(A), Place(1, 0)), (C, mac(A), Place(1, 0)))


def test_known_unicast_is_relayed_without_delivery_or_learning_on_the_relay() -> None:
    trace = send(with_learned_macs(line(), A, C=Place(3, 0)), A, 7, Frame(mac(A), mac(C)), underlay)
    assert received(trace) == {C: 1}
    assert trace.hops == ((A, B), (B, C))
    assert {host for host, _, _ in trace.learnt} == {A, C}


def test_unknown_unicast_is_flooded_and_delivered_only_to_its_destination() -> None:
    trace = send(line(), A, 7, Frame(mac(A), mac(C)), underlay)
    assert received(trace) == {C: 1}
    assert trace.arrivals == {B: 1, C: 1}


def test_reverse_path_check_prevents_duplicates_with_inconsistent_trees() -> None:
    everywhere = {A: (None, (B, C)), B: (B, (C,)), C: (C, (B,))}
    tables = [
        table(A, {}, everywhere),
        table(B, {}, {A: (A, (C,))}),
        table(C, {}, {A: (B, (B,))}),
    ]
    trace = send(tables, A, 7, Frame(mac(A), EVERYBODY), underlay)
    assert received(trace) == {B: 1, C: 1}
    assert drop_reasons(trace) == [(C, "parent"), (B, "parent")]
    assert "10.0.0.1 is not our parent 10.0.0.2" in trace.drops[0].about


def routing_loop(destination: int) -> list[Tables]:
    """Return three hosts with a routing loop for `destination`. Their predecessors and host 3 are neighbours too."""
    return [
        replace(
            table(host, {}, {}),
            hops={destination: Exit(address((host + 1) % 3)), 7: Exit(address((host + 2) % 3)), 8: Exit(address(3))},
        )
        for host in (A, B, C)
    ]


def test_frame_from_a_non_neighbour_is_dropped() -> None:
    tables = with_learned_macs(line(), A, C=Place(3, 0))
    tables[B] = replace(tables[B], hops={3: tables[B].hops[3]})
    assert drop_reasons(send(tables, A, 7, Frame(mac(A), mac(C)), underlay)) == [(B, "stranger")]
    tables[B] = replace(tables[B], hops={3: tables[B].hops[3], 9: Exit(address(A))})
    assert received(send(tables, A, 7, Frame(mac(A), mac(C)), underlay)) == {C: 1}, (
        "a neighbour may relay frames from any source"
    )


def test_routing_loop_ends_when_the_ttl_expires() -> None:
    destination = 9
    loop = routing_loop(destination)
    outside = replace(table(3, {}, {}), hops={destination: Exit(address(A))}, macs={mac(9): Place(destination, 0)})
    trace = send([*loop, outside], 3, 7, Frame(mac(3), mac(9)), underlay)
    assert [why for _, why in drop_reasons(trace)] == ["ttl"]
    assert len(trace.hops) == TTL


def test_frame_that_returns_to_its_source_is_dropped() -> None:
    destination = 9
    loop = routing_loop(destination)
    loop[A] = replace(loop[A], macs={mac(9): Place(destination, 0)})
    assert drop_reasons(send(loop, A, 7, Frame(mac(A), mac(9)), underlay)) == [(A, "loop")]


def test_frame_is_not_forwarded_back_to_the_previous_hop() -> None:
    tables = with_learned_macs(line(), A, C=Place(3, 0))
    tables[B] = replace(tables[B], hops={3: Exit(address(A))})
    assert drop_reasons(send(tables, A, 7, Frame(mac(A), mac(C)), underlay)) == [(B, "loop")]


def test_each_missing_table_entry_or_device_has_its_drop_reason() -> None:
    tables, frame = line(), Frame(mac(A), EVERYBODY)

    def drop_reasons_with(host: int, **changes: object) -> list[tuple[int, str]]:
        changed = [replace(item, **changes) if index == host else item for index, item in enumerate(tables)]  # type: ignore[arg-type]  # any field
        return drop_reasons(send(changed, A, 7, frame, underlay))

    plug = tables[A].plugs[7]
    assert drop_reasons_with(A, number=0) == [(A, "no_id")]
    assert drop_reasons_with(A, trees={}) == [(A, "no_tree")]
    assert drop_reasons_with(A, plugs={}) == [(A, "gone")]
    assert drop_reasons_with(A, plugs={7: replace(plug, is_up=False)}) == [(A, "down")]
    assert drop_reasons_with(A, plugs={7: replace(plug, is_plugged=False)}) == [(A, "unplugged")]
    assert drop_reasons_with(B, has_port=False) == [(B, "no_port")]
    assert drop_reasons_with(B, is_joined=False) == [(B, "unplugged")]
    assert drop_reasons(send(tables, A, 7, frame, lambda source, target: None)) == [(A, "cut")]
    known = with_learned_macs(line(), A, B=Place(2, 0))
    assert drop_reasons(send([replace(known[A], hops={}), *known[1:]], A, 7, Frame(mac(A), mac(B)), underlay)) == [
        (A, "no_hop")
    ]
    assert drop_reasons(send(with_learned_macs(line(), A, C=Place(0, 8)), A, 7, Frame(mac(A), mac(C)), underlay)) == [
        (A, "gone")
    ]
    assert drop_reasons(send(with_learned_macs(line(), A, C=Place(0, 8)), A, 0, Frame(mac(A), mac(C)), underlay)) == [
        (A, "local")
    ]


def test_local_frames_use_the_bridge_until_the_mac_is_learned_and_then_bypass_it() -> None:
    tables = line()
    other = Plug(("d", "ethwe"), mac(9), 8, True, True, True)
    tables[A] = replace(tables[A], plugs={**tables[A].plugs, 8: other})
    assert received(send(tables, A, 7, Frame(mac(A), mac(9)), underlay)) == {A: 1}
    tables[A] = replace(
        tables[A], macs={mac(9): Place(0, 8)}, plugs={7: tables[A].plugs[7], 8: replace(other, is_plugged=False)}
    )
    assert received(send(tables, A, 7, Frame(mac(A), mac(9)), underlay)) == {A: 1}


def test_broadcast_storm_without_the_reverse_path_check_is_detected_and_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sim.world.packets.is_from_parent", lambda tree, remote, via: True)
    number = 9
    tables = [
        replace(table(host, {}, {}), trees={number: branch(None, tuple(o for o in (A, B, C) if o != host))})
        for host in (A, B, C)
    ]
    tables[A] = replace(tables[A], number=number)
    tables.append(replace(tables[B], number=4, trees={number: branch(None, (A, B, C))}))
    tables[B] = replace(tables[B], trees={number: branch(None, (B, C, 3))})
    trace = send(tables, A, 7, Frame(mac(A), EVERYBODY), underlay)
    assert any(count > 1 for count in trace.copies.values())
    assert len(trace.hops) == TRACE_HOPS_MAX
    assert "storm" in [why for _, why in drop_reasons(trace)]


def sleeves(source: int, number: int) -> tuple[int, int] | None:
    return number - 1, source + 1


def sleeved(tables: list[Tables], *links: tuple[int, int]) -> list[Tables]:
    """Use the sleeve on the given links, and VXLAN on the others."""

    def exit_of(host: int, to: Exit) -> Exit:
        other = to.number - 1
        return to._replace(is_sleeved=(host, other) in links or (other, host) in links)

    return [
        replace(
            host_tables,
            has_tap=True,
            hops={number: exit_of(host, to) for number, to in host_tables.hops.items()},
            trees={
                number: replace(tree, children=tuple(exit_of(host, child) for child in tree.children))
                for number, tree in host_tables.trees.items()
            },
        )
        for host, host_tables in enumerate(tables)
    ]


@pytest.mark.parametrize("links", [((A, B),), ((B, C),), ((A, B), (B, C))])
def test_frames_are_forwarded_over_any_mix_of_sleeve_and_vxlan_hops(links: tuple[tuple[int, int], ...]) -> None:
    tables = sleeved(line(), *links)
    trace = send(tables, A, 7, Frame(mac(A), EVERYBODY), underlay, sleeves)
    assert (received(trace), trace.drops) == ({B: 1, C: 1}, ())
    known = with_learned_macs(tables, A, C=Place(3, 0))
    assert received(send(known, A, 7, Frame(mac(A), mac(C)), underlay, sleeves)) == {C: 1}


def test_sleeve_applies_the_reverse_path_and_loop_checks_by_short_id() -> None:
    tables, frame = sleeved(line(), (A, B)), Frame(mac(A), EVERYBODY)
    tables[B] = replace(tables[B], trees={1: replace(tables[B].trees[1], parent_number=3)})
    assert drop_reasons(send(tables, A, 7, frame, underlay, sleeves)) == [(B, "parent")]
    tables = with_learned_macs(sleeved(line(), (A, B)), A, C=Place(3, 0))
    tables[B] = replace(tables[B], hops={3: Exit(address(A), 1)})
    assert drop_reasons(send(tables, A, 7, Frame(mac(A), mac(C)), underlay, sleeves)) == [(B, "loop")]


def test_missing_tunnel_tap_or_port_has_its_drop_reason_on_the_sleeve() -> None:
    frame = Frame(mac(A), EVERYBODY)
    tables = sleeved(line(), (A, B))
    assert drop_reasons(send(tables, A, 7, frame, underlay)) == [(A, "cut")]
    without = [replace(tables[A], has_tap=False), *tables[1:]]
    assert drop_reasons(send(without, A, 7, frame, underlay, sleeves)) == [(A, "no_tap")]
    without = [tables[A], replace(tables[B], has_tap=False), tables[C]]
    assert drop_reasons(send(without, A, 7, frame, underlay, sleeves)) == [(B, "no_tap")]
    without = [tables[A], replace(tables[B], has_port=False), tables[C]]
    assert drop_reasons(send(without, A, 7, frame, underlay, sleeves)) == [(B, "no_port"), (B, "no_port")]
