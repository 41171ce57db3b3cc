"""Prepares a network for a story, and carries out its events. The same code runs on weavenet and on the twin."""

import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import product
from typing import Any

from tests.plain_switch import host_rules, kernel, steps
from tests.plain_switch.accepted import adjustments
from tests.plain_switch.layout import (
    BRIDGE,
    ENDS,
    EXPOSED,
    FLOATING,
    HOSTS,
    INTERFACE,
    JOINER,
    LAN_BRIDGE,
    OVERHEAD,
    PLACES,
    RENUMBERED,
    UNDERLAY_INTERFACE,
    Link,
    Via,
    address_of,
    bystander_of,
    containers_on,
    device_of,
    mac_of,
    service_address,
)
from tests.plain_switch.network import SWITCH
from tests.plain_switch.stage import Stage
from tests.plain_switch.traffic.frames import announce

MAC_VARIANTS = 4
CHURN_PORTS = range(40_000, 65_535)
FORGET_PATH_MTUS = {"ipv4/route/flush": 1, "ipv6/route/flush": 1}


def prepare(stage: Stage, story: steps.Story, play_number: int) -> None:
    """Undo the last story. New ports and MAC addresses make the next one independent of what the maps still hold."""
    network = stage.network
    stage.close_sockets()
    _undo_events(stage)
    stage.play_number, stage.cast = play_number, story.cast
    _apply_settings(stage, story)
    for name in ENDS:
        stage.open_sockets(name)
    for name in (*network.containers, *EXPOSED):
        stage.join_groups(name)
    for guest, place in story.places:
        _move_guest(stage, steps.MoveGuest(guest, place, is_announced=False))
    for name in (*network.containers, *EXPOSED):
        _flush_neighbours(stage, steps.FlushNeighbours(name))
    for name in ENDS:
        network[name].sysctl(FORGET_PATH_MTUS)
    for host in EXPOSED:
        kernel.flush_conntrack(network[host])
    _age_bridges(stage, steps.AgeBridges())


def carry_out(stage: Stage, event: steps.Event) -> None:
    if isinstance(event, steps.Change):
        _change(stage, event)
    else:
        _HANDLERS[type(event)](stage, event)


def correct_tables(stage: Stage, ends: Sequence[str]) -> None:
    """Announce these ends to each other, so that no bridge and no neighbour cache has a stale entry for them."""
    for name, other in product(ends, repeat=2):
        announce(stage, name, name, seen_from=other)
    if stage.holder:
        announce(stage, stage.holder, FLOATING)


def _apply_settings(stage: Stage, story: steps.Story) -> None:
    network = stage.network
    _set_policy(stage, steps.SetPolicy(story.policy))
    network.set_bridge_netfilter(is_on=story.has_bridge_netfilter)
    if story.drops_invalid != stage.drops_invalid:
        stage.drops_invalid = story.drops_invalid
        for host in HOSTS:
            network[host].nft(host_rules.DROP_INVALID if story.drops_invalid else host_rules.ACCEPT_INVALID)
    if story.mark_rules != stage.mark_rules:
        stage.mark_rules = story.mark_rules
        network.set_mark_rules(story.mark_rules)
    if story.is_congested != stage.is_congested:
        stage.is_congested = story.is_congested
        congestion = host_rules.congestion(network.ports_between_hosts)
        network[SWITCH].nft(congestion if story.is_congested else host_rules.NO_CONGESTION)


def _undo_events(stage: Stage) -> None:
    _release_floating_address(stage)
    for guest in list(stage.places):
        _remove_guest(stage, guest)
    for name in dict.fromkeys((*stage.macs, *stage.reattached)):
        if name in stage.reattached:
            _replace_interface(stage, name, 0)
        else:
            _change_mac(stage, steps.ChangeMac(name, 0))
    if stage.network.is_renumbered:
        _swap_address(stage, RENUMBERED)
    for owner in list(stage.segmenting):
        _set_offloads(stage, steps.SetOffloads(owner, is_segmenting=False))


def _take_mac(stage: Stage, name: str, variant: int) -> str:
    stage.macs.pop(name, None)
    if variant:
        stage.macs[name] = mac_of(name, stage.play_number * MAC_VARIANTS + variant)
    return stage.mac_of(name)


def _change_mac(stage: Stage, step: steps.ChangeMac) -> None:
    name = step.container
    stage.network[name].ip(f"link set {INTERFACE} address {_take_mac(stage, name, step.variant)}")
    if step.is_announced:
        announce(stage, name, name)


def _move_guest(stage: Stage, step: steps.MoveGuest) -> None:
    network, guest, place = stage.network, step.guest, PLACES[step.place]
    neighbours = kernel.resolved_neighbours(network[guest], INTERFACE) if step.keeps_neighbours else []
    if guest in stage.places:
        _remove_guest(stage, guest)
    stage.places[guest], mac = step.place, _take_mac(stage, guest, 1)
    if place.link in (Link.NESTED, Link.MACVLAN):
        parent = place.container or place.host
        # A macvlan's multicast filter is a hash with a seed of its own, so it would pass other groups by chance.
        link = f"name {INTERFACE} address {mac} allmulticast on netns {network[guest].path}"
        network[parent].ip(f"link add link {device_of(parent)} {link} type macvlan mode bridge")
        network.raise_interface(guest)
    else:
        owner, bridge = (network.lan_owner, LAN_BRIDGE) if place.link == Link.LAN else (place.host, BRIDGE)
        network.add_port(owner, guest, bridge=bridge, mac=mac)
        network.raise_interface(guest)
        network.wait_for_port(owner, network.port_name(guest))
    network.configure(guest)
    kernel.add_neighbours(network[guest], INTERFACE, neighbours)
    stage.join_groups(guest)
    if step.is_announced:
        announce(stage, guest, guest)


def _remove_guest(stage: Stage, guest: str) -> None:
    kernel.delete_link(stage.network[guest], INTERFACE)
    del stage.places[guest], stage.macs[guest]
    if stage.holder == guest:
        stage.holder = ""


def _move_address(stage: Stage, step: steps.MoveAddress) -> None:
    _release_floating_address(stage)
    stage.holder = step.holder
    # A deprecated address is never the source of the holder's own connections.
    for address in _floating_addresses(step.holder):
        kernel.add_deprecated_address(stage.network[step.holder], device_of(step.holder), address)
    stage.network.wait_for_addresses(step.holder)
    if step.is_announced:
        announce(stage, step.holder, FLOATING)


def _release_floating_address(stage: Stage) -> None:
    if stage.holder:
        for address in _floating_addresses(stage.holder):
            kernel.delete_address(stage.network[stage.holder], device_of(stage.holder), address)
        stage.holder = ""


def _floating_addresses(holder: str) -> list[str]:
    return [address_of(FLOATING, version) for version in ENDS[holder].versions]


def _flap(stage: Stage, step: steps.Flap) -> None:
    network, name = stage.network, step.container
    network[name].ip(f"link set {INTERFACE} down", f"link set {INTERFACE} up")
    network.wait_for_port(ENDS[name].host, network.host_end_of(name))
    for end in (name, *(guest for guest, place in stage.places.items() if place == name)):
        network.configure(end)
        kernel.flush_neighbours(network[end], INTERFACE)


def _reattach(stage: Stage, step: steps.Reattach) -> None:
    _replace_interface(stage, step.container, step.variant)
    stage.join_groups(step.container)


def _replace_interface(stage: Stage, name: str, variant: int) -> None:
    if stage.holder == name:
        _release_floating_address(stage)
    stage.network.detach(name)
    stage.network.attach(name, _take_mac(stage, name, variant))
    stage.network.configure(name)
    stage.reattached = [other for other in stage.reattached if other != name] + [name] * bool(variant)
    adjustments.announce_ahead_of_the_agent(stage, name)


def _renumber(stage: Stage, step: steps.Renumber) -> None:
    _swap_address(stage, step.container)
    stage.join_groups(step.container)


def _swap_address(stage: Stage, name: str) -> None:
    network = stage.network
    if stage.holder == name:
        _release_floating_address(stage)
    network.detach(name)
    network.is_renumbered = not network.is_renumbered
    network.attach(name, stage.mac_of(name))
    network.configure(name)
    adjustments.announce_ahead_of_the_agent(stage, name)


def _flush_neighbours(stage: Stage, step: steps.FlushNeighbours) -> None:
    kernel.flush_neighbours(stage.network[step.end], device_of(step.end))
    # IPv6 forgets the path MTUs behind an unknown router by a timer, which would differ between the networks.
    stage.network[step.end].sysctl(FORGET_PATH_MTUS)


def _age_bridges(stage: Stage, _: steps.AgeBridges) -> None:
    for owner, bridge in stage.network.bridges:
        kernel.flush_bridge(stage.network[owner], bridge)


def _flush_conntrack(stage: Stage, step: steps.FlushConntrack) -> None:
    kernel.flush_conntrack(stage.network[step.host])


def _set_offloads(stage: Stage, step: steps.SetOffloads) -> None:
    owner = step.owner
    devices = [(owner, UNDERLAY_INTERFACE), (SWITCH, f"to-{owner}")] if owner in HOSTS else [(owner, INTERFACE)]
    for name, device in devices:
        kernel.set_offloads(stage.network[name], device, is_segmenting=step.is_segmenting)
    stage.segmenting = [other for other in stage.segmenting if other != owner] + [owner] * step.is_segmenting


def _churn(stage: Stage, step: steps.Churn) -> None:
    address = service_address(Via.SERVICE, step.target, 4)
    with stage.network[step.source].socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for port in CHURN_PORTS[: stage.network.churn_flows]:
            # The buffer fills up if the gateway does not answer ARP.
            with suppress(BlockingIOError):
                sock.sendto(b"", (address, port))


def _set_policy(stage: Stage, step: steps.SetPolicy) -> None:
    if step.policy != stage.network.policy:
        stage.network.apply_policy(step.policy)
        stage.network.policy = step.policy


def _change(stage: Stage, change: steps.Change) -> None:
    network = stage.network
    if isinstance(change, steps.Join):
        network.hosts.append(JOINER)
        network.mtu = min(network.mtu, change.underlay_mtu - OVERHEAD)
    elif isinstance(change, steps.SetMtu):
        network.mtu = change.mtu
    network.apply_change(change)
    if isinstance(change, steps.Join):
        network.complete(JOINER)
        for name in containers_on(JOINER):
            stage.join_groups(name)
    # The operator has to set the MTU of guests.
    for name in (*map(bystander_of, network.hosts), *stage.places):
        network[name].ip(f"link set {INTERFACE} mtu {network.mtu}")


_HANDLERS: dict[type[steps.Event], Callable[[Stage, Any], None]] = {
    steps.ChangeMac: _change_mac,
    steps.MoveGuest: _move_guest,
    steps.Announce: lambda stage, step: announce(stage, step.guest, step.guest),
    steps.MoveAddress: _move_address,
    steps.Flap: _flap,
    steps.Reattach: _reattach,
    steps.Renumber: _renumber,
    steps.FlushNeighbours: _flush_neighbours,
    steps.AgeBridges: _age_bridges,
    steps.FlushConntrack: _flush_conntrack,
    steps.SetOffloads: _set_offloads,
    steps.Churn: _churn,
    steps.SetPolicy: _set_policy,
}
