"""The nftables table `weave-edge`, which `datapath.firewall.nat` installs: its rules, and how it is read back.

`NatRules` defines the exposed, masqueraded and closed subnets. `datapath.firewall.host_guard` describes the rules with
which `exports`, `prerouting`, `forward` and `input` confine all other subnets to services.

    settings     Has no effect. Its notes hold the fields of `NatRules` that are in no set.
    strangers    Drops new connections from public addresses to this host's private overlay addresses, before DNAT.
                 Only a machine with a route through this host can send them, such as another customer of its provider.
                 `forward` drops those to the rest of the subnet, if they are routed to our bridge without DNAT. The
                 host's LAN may use the same subnet, and is not affected.
    exports      Exists only for `host_guard`.
    prerouting   Likewise.
    forward      Accepts packets from our bridge. Accepts packets to our bridge if they belong to an established
                 connection, have been through DNAT (for a service, or by a user's rule), or are addressed to an exposed
                 subnet. From Docker's default and gateway bridges, only DNAT traffic is accepted. Drops packets in
                 conntrack state INVALID that enter or leave a masqueraded or closed subnet, because the kernel does not
                 apply NAT to them.
    unmark       Exists only if iptables would drop packets that this table accepts. `forward` then marks those packets
                 so that iptables accepts them (`datapath.firewall.iptables_accept`), and this chain clears the mark
                 afterwards.
    postrouting  Masquerades traffic that enters or leaves a masqueraded or closed subnet. Multicast is exempt, and so
                 are frames that are only bridged, and traffic to the address ranges in `NatRules.local`. Its rules
                 are in `datapath.firewall.masquerading` and `datapath.firewall.nested_subnets`.
    routed       Sets `ROUTED_IN`, also on the packets of IPVS, which skip `forward`.
    input        Keeps containers from reaching programs that listen on loopback.
    output       Exists only if addresses are hidden from a mesh VPN. With `input`, it drops the VPN's packets to and
                 from them (`datapath.firewall.vpn_loop`).

A DNAT connection between two containers of one subnet is a special case, because its replies must pass through this
host's IP stack for the reverse translation. It makes no difference whether the DNAT rule belongs to kube-proxy, Docker
or the administrator.

- If the client is a local container, the eBPF programs mark its packets (`FOLLOWED`) and steer the replies back through
  the IP stack. The connection is not masqueraded, so the server sees the client's real address.
- An unmarked packet comes from another host, or from a bridge port without our programs. `postrouting` masquerades the
  connection, because the replies would otherwise go directly to the client.
- `postrouting` also masquerades the connection of a container to itself (hairpin).

`forward` and `postrouting` run before the standard priorities, so other programs' rules cannot change what is
masqueraded here. Those rules are never modified.
"""

from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from core.defaults import GATEWAY_NETWORK
from core.kernel.nat_objects import NatRules
from core.private_addresses import is_private_subnet
from datapath.firewall import (
    hooks,
    host_guard,
    loopback,
    masquerading,
    nested_subnets,
    overlay_firewall,
    private_sources,
    vpn_loop,
)
from datapath.firewall.expressions import (
    DROP,
    IS_ESTABLISHED,
    IS_NEW,
    IS_NOT_TRANSLATED,
    IS_TRANSLATED,
    clear_mark,
    destination,
    device,
    from_other_device,
    parse_ranges,
    set_mark,
    source,
    version_of,
)
from datapath.firewall.hooks import Hook
from datapath.firewall.host_guard import Devices
from datapath.firewall.table import Noted, Rule, Table, chains_of
from datapath.firewall.writer import Listing
from datapath.packet_mark import ACCEPTED, FOLLOWED, ROUTED_IN, VOUCHED

TABLE = "weave-edge"
SETTINGS, STRANGERS, UNMARK = "settings", "strangers", "unmark"
BRIDGE, DOCKER_BRIDGE = "elsewhere than ", "from Docker's "
EXPOSED, MASQUERADED, CLOSED, NESTED, ENCLOSED = "exposed ", "out ", "closed ", "nested ", "enclosed "
"""The prefixes of the notes. The previous release reads and writes them too."""


def build(desired: NatRules, docker_bridge: str, devices: Devices, *, with_marks: bool) -> Table:
    """Return the table. Marking slows down all forwarding by a few percent, so it is optional. Raises: OSError."""
    sets = (
        *masquerading.sets(desired),
        *vpn_loop.sets(desired.hidden_from_vpn),
        *private_sources.sets(desired.sources),
        *host_guard.sets(desired, devices),
    )
    source_nat = (*nested_subnets.isolation_rules(desired), *masquerading.rules(desired, versions_of(desired)))
    bridge = device(desired.bridge)
    rules: list[tuple[str, Rule]] = [
        *((SETTINGS, Noted("", note)) for note in _notes(desired, docker_bridge)),
        *_stranger_rules(desired, devices),
        *(("forward", rule) for rule in _invalid_packet_rules(desired)),
        *host_guard.rules(desired, devices),
        *(("forward", rule) for rule in _forward_rules(desired, docker_bridge, with_marks=with_marks)),
        ("routed", f"oifname {bridge} {from_other_device(desired.bridge)} {set_mark(ROUTED_IN)}"),
        # Replies to clients on loopback arrive here; see `datapath.firewall.loopback`.
        ("input", f"iifname {bridge} ip daddr {loopback.SUBNET} {IS_NEW} {DROP}"),
        *vpn_loop.rules(desired.hidden_from_vpn),
        *(("postrouting", rule) for rule in source_nat),
    ]
    if with_marks:
        is_marked = f"meta mark & {ACCEPTED:#x} == {ACCEPTED:#x}"
        rules += [(UNMARK, f"{is_marked} {key} {bridge} {clear_mark(ACCEPTED)}") for key in ("iifname", "oifname")]
    if desired.nested:
        rules += [(nested_subnets.CHAIN, rule) for rule in nested_subnets.rules(desired)]
    return Table(TABLE, chains_of(_hooks(desired, with_marks=with_marks), rules), sets)


def parse(listing: Listing) -> tuple[NatRules, str]:
    """Return what an installed table was built from, and the bridge of Docker that it names."""
    notes = listing.notes()

    def values(prefix: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys(note.removeprefix(prefix) for note in notes if note.startswith(prefix)))

    pairs = (pair.partition(" ") for pair in values(ENCLOSED))
    observed = NatRules(
        next(iter(values(BRIDGE)), ""),
        networks=tuple(sorted(values(EXPOSED))),
        masqueraded=tuple(sorted(values(MASQUERADED))),
        local=tuple(parse_ranges(listing.elements(*masquerading.LOCAL_SETS.values()))),
        closed=tuple(sorted(values(CLOSED))),
        guarded=host_guard.parse_subnets(listing, host_guard.GUARDED),
        hidden_from_vpn=tuple(sorted(map(str, listing.elements(*vpn_loop.SETS.values())))),
        nested=tuple(sorted(values(NESTED))),
        enclosed=tuple((subnet, address) for subnet, _, address in pairs),
        sources=private_sources.parse(listing),
        unexposed=host_guard.parse_subnets(listing, host_guard.UNEXPOSED),
    )
    return observed, next(iter(values(DOCKER_BRIDGE)), "")


def versions_of(nat_rules: NatRules) -> tuple[int, ...]:
    """Return the IP versions in which the host has an overlay address."""
    return tuple(sorted({version_of(network) for network in (*nat_rules.networks, *nat_rules.closed)}))


def _hooks(desired: NatRules, *, with_marks: bool) -> dict[str, Hook | None]:
    """Return the hook of each chain that the table has."""
    chains = {
        SETTINGS: None,
        STRANGERS: hooks.EDGE_STRANGERS,
        host_guard.EXPORTS: hooks.EDGE_GUARD_EXPORTS,
        "prerouting": hooks.EDGE_GUARD,
        "forward": hooks.MARK,
        UNMARK: hooks.UNMARK,
        "postrouting": hooks.EDGE_SNAT,
        "routed": hooks.EDGE_ROUTED,
        "input": hooks.EDGE_INPUT,
        "output": hooks.EDGE_OUTPUT,
        nested_subnets.CHAIN: None,
        host_guard.CHAIN: None,
    }
    is_needed = {
        **dict.fromkeys((host_guard.EXPORTS, "prerouting"), host_guard.needs_prerouting(desired)),
        UNMARK: with_marks,
        "output": bool(desired.hidden_from_vpn),
        nested_subnets.CHAIN: bool(desired.nested),
        host_guard.CHAIN: host_guard.is_needed(desired),
    }
    return {name: hook for name, hook in chains.items() if is_needed.get(name, True)}


def _notes(desired: NatRules, docker_bridge: str) -> Iterator[str]:
    yield BRIDGE + desired.bridge
    yield DOCKER_BRIDGE + docker_bridge
    yield from (EXPOSED + cidr for cidr in desired.networks)
    yield from (MASQUERADED + cidr for cidr in desired.masqueraded)
    yield from (CLOSED + cidr for cidr in desired.closed)
    yield from (NESTED + cidr for cidr in desired.nested)
    yield from (f"{ENCLOSED}{subnet} {address}" for subnet, address in desired.enclosed)


def _forward_rules(desired: NatRules, docker_bridge: str, *, with_marks: bool) -> Iterator[str]:
    """Yield the rules that decide what is forwarded, with the most frequently matched first."""
    bridge = device(desired.bridge)
    allow = f"{set_mark(ACCEPTED)} accept" if with_marks else "accept"
    if with_marks:
        yield f"iifname {bridge} {allow}"
    yield f"oifname != {bridge} accept"
    # Cilium and Calico use these bits too.
    yield f"iifname != {bridge} {clear_mark(FOLLOWED | VOUCHED)}"
    for name in (docker_bridge, GATEWAY_NETWORK):
        yield f"iifname {device(name)} {IS_NOT_TRANSLATED} {DROP}"
    yield f"{IS_ESTABLISHED} {allow}"
    yield f"iifname {bridge} {allow}"
    yield f"{IS_TRANSLATED} {allow}"
    for cidr in desired.networks:
        yield f"{destination(cidr)} {allow}"
    yield DROP


def _stranger_rules(desired: NatRules, devices: Devices) -> Iterator[tuple[str, str]]:
    """Yield the chain and text of the rules against strangers. A subnet with public addresses is meant to be routed."""
    bridge = device(desired.bridge)
    # The first is also true for the addresses of other interfaces. The second spares one that the table predates.
    is_for_host = "fib daddr type { local, broadcast, anycast } fib daddr . iif type != local"
    for cidr in filter(is_private_subnet, (*desired.networks, *desired.closed)):
        is_from_stranger = f"{IS_NEW} {private_sources.is_from_stranger(version_of(cidr))}"
        is_routed = f"oifname {bridge} iifname != {bridge} {IS_NOT_TRANSLATED}"
        yield "forward", f"{is_routed} {destination(cidr)} {is_from_stranger} {DROP}"
        others = (it for it in devices.underlay_addresses if ip_address(it) in ip_network(cidr))
        to_overlay = " ".join((destination(cidr), *(destination(it, is_negated=True) for it in others)))
        is_intrusion = f'{to_overlay} iifname != {bridge} iifname != "lo" {is_from_stranger}'
        if overlay_firewall.can_match_source():
            yield STRANGERS, f"{is_intrusion} {is_for_host} {DROP}"
        else:
            # Such a kernel has no services, whose DNAT would come before this chain.
            yield "input", f"{is_intrusion} {DROP}"


def _invalid_packet_rules(desired: NatRules) -> Iterator[str]:
    """Yield the rules that drop INVALID packets. Packets that stay on the bridge or need no NAT are not dropped,
    because the host may see only one direction of their connection."""
    bridge = device(desired.bridge)
    for cidr in (*desired.masqueraded, *desired.closed):
        yield f"ct state invalid iifname {bridge} oifname != {bridge} {source(cidr)} {DROP}"
        yield f"ct state invalid oifname {bridge} iifname != {bridge} {destination(cidr)} {DROP}"
