"""NAT and forwarding rules of an exposed host: the nftables table `weave-edge`.

The table decides which packets pass between the containers' network and everything outside it. The driver calls
`ensure` with an `NatRules` (`core.kernel.nat_objects`) while this host is exposed, `observe` to read it back, and
`remove`.

The rules are those of Weave Net (net/bridge.go, chains WEAVE and WEAVE-EXPOSE). Each is recognised by its comment:

    forward      Packets to the bridge pass if they belong to a known connection, if their destination was translated
                 (for a service, or by a rule of the user's), or if they are for an exposed subnet. From Docker's
                 bridge, only translated packets pass. All packets from the bridge pass. But the kernel does not
                 translate packets that it calls invalid, so these neither leave nor enter a masqueraded subnet.
    unmark       Exists only where other firewalls would drop packets that pass here. Those packets are marked so that
                 the others accept them (`datapath.firewall.iptables_accept`). This chain runs after the others and
                 clears the mark.
    postrouting  Masquerades traffic of masqueraded and closed subnets in both directions: outside, containers appear as
                 this host; to containers, the outside appears as this host. Exceptions are multicast and the ranges
                 of local containers, if the user asks for that. Translated connections between containers of one subnet
                 are masqueraded only where the answers would not come back through this host otherwise: if the caller
                 is on another host, or calls itself.
    input        Containers do not reach services that listen on loopback.

So the called container sees who calls it, whatever else translates addresses on this host: kube-proxy, Docker, or rules
of the administrator. The eBPF programs mark packets of containers here (`FOLLOWED`), and lead the answers back through
this host's stack. Packets without the mark have come from other hosts, or through a port of the bridge without our
programs. Answers to those would take the direct way, past the host that has to translate them back.

The whole table is replaced in one transaction, so there is no moment without rules. Other tables are never touched. The
priorities come before the usual ones (0 for filters, 100 for source NAT), so no later rule changes what is masqueraded
here.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from core.defaults import DOCKER_BRIDGE
from core.kernel.nat_objects import NatRules
from datapath.firewall import iptables_accept, nftables
from datapath.firewall.nftables import Command, match
from datapath.firewall.nftables_cache import FOREIGN_TABLE, NftablesCache, forward_chains

FAMILY = "inet"
TABLE = "weave-edge"
UNMARK = "unmark"
ELSEWHERE, FROM_DOCKER = "elsewhere than ", "from Docker's "
"""The comments of two rules begin like this, and end with the name of a bridge."""
FORWARD_PRIORITY, UNMARK_PRIORITY, NAT_PRIORITY = -10, 10, 90
"""Other filters usually have priority 0, between the first two; other source NAT has 100."""
LOCAL_SETS = {4: "local4", 6: "local6"}
"""Sets of address ranges whose containers see the true source address, by IP version."""
OWN_SETS = {4: "own4", 6: "own6"}
"""Sets by which rules find out that sender and receiver are the same, by IP version. nftables cannot compare two fields
of a packet, so one rule adds (sender, sender), and the next one looks for (sender, receiver)."""
OWN_SECONDS, OWN_SIZE = 60, 65_536
FOLLOWED = 1 << 24
"""Bit in the mark of packets from containers here; as in `bpf/flows.h`."""
VOUCHED = 1 << 26
"""Bit in the mark of answers, which pass network policy; as in `bpf/policy.h`. Cilium and Calico use both bits, too, so
packets from other devices lose them on their way to the bridge."""
MULTICAST = {4: "224.0.0.0/4", 6: "ff00::/8"}
LOOPBACK = "127.0.0.0/8"
TRANSLATED = 1 << 5
"""Bit of a connection's status: its destination was translated. Source: `IPS_DST_NAT`, nf_conntrack_common.h."""
FORWARDING = {4: Path("/proc/sys/net/ipv4/ip_forward"), 6: Path("/proc/sys/net/ipv6/conf/all/forwarding")}
ROUTER_ADVERTISEMENTS = Path("/proc/sys/net/ipv6/conf")
LIBERAL = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal")
"""With 1, a segment outside the TCP window is translated, and its receiver ignores it. With 0 it is invalid and keeps
this host's address, so the host answers with a reset that ends a container's connection. No rule can drop it instead:
it looks like a segment for the host itself. Source: kube-proxy's `--conntrack-tcp-be-liberal`."""


def observe(rules: NftablesCache | None = None, docker_bridge: str = "") -> NatRules | None:
    """Return the rules as they are; None when there is no table. `rules` is a cache of tables.

    With `docker_bridge`, rules that name another default bridge of Docker are not whole. Raises: OSError.
    """
    if iptables_accept.has_legacy():
        # The kernel sends no notification of changes that the legacy backend of iptables makes, so a cache is useless.
        rules = None
    table = _read() if rules is None else rules.recall(_read, TABLE, FOREIGN_TABLE)
    if table is None:
        return None
    found, blocked_bridge = table
    if docker_bridge in ("", blocked_bridge) and all(is_forwarding(version) for version in _versions(found)):
        return found
    return replace(found, is_whole=False)


def needs_marks(rules: NftablesCache) -> bool:
    """Say whether other firewalls would drop packets that only our tables accept, so that these must be marked.

    Raises: OSError.
    """
    return any(iptables_accept.would_drop(shown) for _, shown in forward_chains(rules))


def ensure(wanted: NatRules, docker_bridge: str = DOCKER_BRIDGE) -> None:
    """Replace the table, and enable IP forwarding on this host. Raises: OSError."""
    versions = _versions(wanted)
    nftables.define_table(TABLE, _script(wanted, docker_bridge, with_marks=iptables_accept.is_needed(versions)))
    for version in versions:
        _enable_forwarding(version)
    iptables_accept.ensure(versions, *iptables_accept.marked(wanted.bridge), obsolete=(iptables_accept.MARK_ALONE,))
    if LIBERAL.exists() and LIBERAL.read_text(encoding="ascii").strip() == "0":
        LIBERAL.write_text("1", encoding="ascii")


def remove(bridge: str = "weave") -> bool:
    """Remove the table; say whether it was there. IP forwarding stays enabled, because others may rely on it by now.

    Raises: OSError.
    """
    was_open = iptables_accept.remove(*iptables_accept.marked(bridge), iptables_accept.MARK_ALONE)
    return nftables.remove_table(FAMILY, TABLE) or was_open


def trial_script() -> list[Command]:
    """Return a script that `nft --check` accepts only if this kernel supports all these rules; it is never executed."""
    return _script(NatRules("weave", ("10.32.0.0/12",), ("10.32.0.0/12",)), DOCKER_BRIDGE, with_marks=True)


def is_forwarding(version: int) -> bool:
    """Say whether this host passes on packets of IPv4 or IPv6 between its interfaces. Raises: OSError."""
    file = FORWARDING[version]
    return file.exists() and file.read_text(encoding="ascii").strip() != "0"


def _enable_forwarding(version: int) -> None:
    if is_forwarding(version):
        return
    if version == 6:
        for file in sorted(ROUTER_ADVERTISEMENTS.glob("*/accept_ra")):
            # A forwarding host ignores router advertisements unless this is 2, and would lose its own default route.
            if file.parent.name not in ("all", "default") and file.read_text(encoding="ascii").strip() == "1":
                file.write_text("2", encoding="ascii")
    FORWARDING[version].write_text("1", encoding="ascii")


def _script(wanted: NatRules, docker_bridge: str, *, with_marks: bool) -> list[Command]:
    """Return the commands that replace the table."""
    table = {"table": {"family": FAMILY, "name": TABLE}}
    commands: list[Command] = [{"add": table}, {"delete": table}, {"add": table}]
    for version, name in LOCAL_SETS.items():
        ranges = [item for item in wanted.local if _version(item.partition("-")[0]) == version]
        kind = "ipv4_addr" if version == 4 else "ipv6_addr"
        elements: dict[str, Any] = {"elem": [{"range": item.split("-")} for item in ranges]} if ranges else {}
        commands.append({"add": {"set": _in_table(name=name, type=kind, flags=["interval"], **elements)}})
        commands.append({"add": {"set": _own_set(version)}})
    commands += [_chain(name, *base) for name, base in _chains(with_marks=with_marks).items()]
    return commands + [_rule(*rule) for rule in _rules(wanted, docker_bridge, with_marks=with_marks)]


_CHAINS: dict[str, tuple[str, str, int]] = {
    "forward": ("filter", "forward", FORWARD_PRIORITY),
    UNMARK: ("filter", "forward", UNMARK_PRIORITY),
    "postrouting": ("nat", "postrouting", NAT_PRIORITY),
    "input": ("filter", "input", FORWARD_PRIORITY),
}
"""Type, hook and priority of each chain."""


def _chains(*, with_marks: bool) -> dict[str, tuple[str, str, int]]:
    return {name: base for name, base in _CHAINS.items() if with_marks or name != UNMARK}


Rule = tuple[str, str, tuple[dict[str, Any], ...]]
"""Chain, comment and expressions of a rule."""


def _rules(wanted: NatRules, docker_bridge: str, *, with_marks: bool) -> list[Rule]:
    """Return the rules in order. Rules that most packets match come first, to save time.

    Marks slow down all forwarding by some percent, so there are none unless `with_marks`.

    `Any`: expressions are JSON of nft.
    """
    bridge, drop = wanted.bridge, ({"counter": {"packets": 0, "bytes": 0}}, {"drop": None})
    from_bridge = _device("iifname", bridge)
    mark = {"meta": {"key": "mark"}}
    allow: tuple[dict[str, Any], ...] = ({"accept": None},)
    if with_marks:
        allow = ({"mangle": {"key": mark, "value": {"|": [mark, iptables_accept.MARK]}}}, *allow)
    is_marked = match({"&": [mark, iptables_accept.MARK]}, iptables_accept.MARK)
    known = match({"ct": {"key": "state"}}, {"set": ["established", "related"]}, "in")
    is_new = match({"ct": {"key": "state"}}, {"set": ["established", "related"]}, "!=")
    translated = {"&": [{"ct": {"key": "status"}}, TRANSLATED]}
    is_translated = match(translated, 0, "!=")
    rules: list[Rule] = [("forward", "marked", (from_bridge, *allow))]
    rules += [
        (UNMARK, key, (is_marked, _device(key, bridge), _clear(iptables_accept.MARK))) for key in ("iifname", "oifname")
    ]
    rules = [*_invalid(wanted, drop), *(rules if with_marks else ())]
    rules += [
        ("forward", ELSEWHERE + bridge, (_device("oifname", bridge, "!="), {"accept": None})),
        ("forward", "marks of others", (_device("iifname", bridge, "!="), _clear(FOLLOWED | VOUCHED))),
        ("forward", FROM_DOCKER + docker_bridge, (_device("iifname", docker_bridge), match(translated, 0), *drop)),
        ("forward", "known connections", (known, *allow)),
        ("forward", "from containers", (from_bridge, *allow)),
        ("forward", "translated", (is_translated, *allow)),
        *(("forward", f"exposed {each}", (_address("daddr", each), *allow)) for each in wanted.networks),
        ("forward", "not exposed", drop),
        # Answers to callers on loopback come this way, see `datapath.firewall.loopback`.
        ("input", "new to loopback", (from_bridge, _address("daddr", LOOPBACK), is_new, *drop)),
    ]
    is_not_followed = match({"&": [mark, FOLLOWED]}, 0)
    for each in (*wanted.networks, *wanted.closed):
        between = (_address("saddr", each), _address("daddr", each), is_translated)
        rules.append(("postrouting", f"not followed {each}", (*between, is_not_followed, {"masquerade": None})))
    for version in _versions(wanted):
        rules += [("postrouting", *rule) for rule in _to_itself(version, is_translated)]
    for version, name in LOCAL_SETS.items():
        rules.append(("postrouting", name, (match(_field("daddr", version), f"@{name}"), {"accept": None})))
    for each in (*wanted.masqueraded, *wanted.closed):
        group = MULTICAST[_version(each)]
        rules.append(
            ("postrouting", f"groups {each}", (_address("saddr", each), _address("daddr", group), {"accept": None}))
        )
    outward = _device("oifname", bridge, "!=")
    for each in (*wanted.masqueraded, *wanted.closed):
        to_subnet, not_from_subnet = _address("daddr", each), _address("saddr", each, "!=")
        from_subnet, not_to_subnet = _address("saddr", each), _address("daddr", each, "!=")
        rules.append(("postrouting", f"in {each}", (to_subnet, not_from_subnet, {"masquerade": None})))
        # Frames that the bridge forwards between its own ports may pass this chain as well, and must stay unchanged.
        word = "closed" if each in wanted.closed else "out"
        rules.append(("postrouting", f"{word} {each}", (from_subnet, not_to_subnet, outward, {"masquerade": None})))
    return rules


def _invalid(wanted: NatRules, drop: tuple[dict[str, Any], ...]) -> Iterator[Rule]:
    """Yield the rules for invalid packets. Those that stay on the bridge, or need no translation, pass: the host may
    see only one direction of their connections."""
    is_invalid = match({"ct": {"key": "state"}}, "invalid", "in")
    for each in (*wanted.masqueraded, *wanted.closed):
        for field, near, far in (("saddr", "iifname", "oifname"), ("daddr", "oifname", "iifname")):
            crosses = (_device(near, wanted.bridge), _device(far, wanted.bridge, "!="), _address(field, each))
            yield "forward", f"invalid {field} {each}", (is_invalid, *crosses, *drop)


def _own_set(version: int) -> dict[str, Any]:
    kind = f"ipv{version}_addr"
    limits = {"timeout": OWN_SECONDS, "size": OWN_SIZE}
    return _in_table(name=OWN_SETS[version], type=[kind, kind], flags=["timeout"], **limits)


def _to_itself(version: int, is_translated: dict[str, Any]) -> Iterator[tuple[str, tuple[dict[str, Any], ...]]]:
    """Yield comment and expressions of the rules for a container whose call was translated to itself."""
    sender, receiver, own = _field("saddr", version), _field("daddr", version), f"@{OWN_SETS[version]}"
    note = {"set": {"op": "update", "elem": {"concat": [sender, sender]}, "set": own}}
    yield f"sender {version}", (is_translated, note)
    yield f"itself {version}", (is_translated, match({"concat": [sender, receiver]}, own), {"masquerade": None})


def _read() -> tuple[NatRules, str] | None:
    """Return the rules in the table, and the bridge of Docker that they name. IP forwarding is not checked."""
    items = nftables.list_table(FAMILY, TABLE)
    return None if items is None else _parse(items)


def _parse(items: list[dict[str, Any]]) -> tuple[NatRules, str]:
    """Parse the table from nft's JSON."""
    chains: dict[str, tuple[str, str, int]] = {}
    rules: list[tuple[str, str]] = []
    local: list[str] = []
    for item in items:
        if "chain" in item and "hook" in item["chain"]:
            chain = item["chain"]
            chains[chain["name"]] = (chain["type"], chain["hook"], chain["prio"])
        elif "rule" in item:
            rules.append((item["rule"]["chain"], item["rule"].get("comment", "")))
        elif "set" in item and item["set"]["name"] in LOCAL_SETS.values():
            local += filter(None, map(_range, item["set"].get("elem", ())))
    comments = [comment for _, comment in rules]
    bridge, docker_bridge = (
        next((text.removeprefix(word) for text in comments if text.startswith(word)), "")
        for word in (ELSEWHERE, FROM_DOCKER)
    )
    networks, masqueraded, closed = (
        tuple(sorted({text.removeprefix(word) for text in comments if text.startswith(word)}))
        for word in ("exposed ", "out ", "closed ")
    )
    found = NatRules(bridge, networks, masqueraded, tuple(local), closed)
    has_marks = UNMARK in chains
    wanted = sorted((chain, comment) for chain, comment, _ in _rules(found, docker_bridge, with_marks=has_marks))
    is_whole = (
        chains == _chains(with_marks=has_marks) and sorted(rules) == wanted and _passes_iptables(found, has_marks)
    )
    return replace(found, is_whole=is_whole), docker_bridge


def _passes_iptables(edge: NatRules, has_marks: bool) -> bool:
    """Return whether iptables accepts what our table accepts, and nothing else on our account. Raises: OSError."""
    return not any(
        (iptables_accept.would_drop(shown) and not has_marks)
        or any(iptables_accept.is_missing(rule, shown) for rule in iptables_accept.marked(edge.bridge))
        or iptables_accept.is_present(iptables_accept.MARK_ALONE, shown)
        for _, shown in iptables_accept.chains(_versions(edge))
    )


def _range(element: Any) -> str:
    """Return an element of a set as `first-last`; empty when it has another form."""
    if isinstance(element, str):
        return f"{element}-{element}"
    if isinstance(element, dict) and "range" in element:
        return "-".join(element["range"])
    if isinstance(element, dict) and "prefix" in element:
        network = ipaddress.ip_network(f"{element['prefix']['addr']}/{element['prefix']['len']}")
        return f"{network[0]}-{network[-1]}"
    return ""


def _versions(edge: NatRules) -> tuple[int, ...]:
    return tuple(sorted({_version(network) for network in (*edge.networks, *edge.closed)}))


def _version(text: str) -> int:
    return 6 if ":" in text else 4


def _clear(bits: int) -> dict[str, Any]:
    mark = {"meta": {"key": "mark"}}
    return {"mangle": {"key": mark, "value": {"&": [mark, 0xFFFF_FFFF ^ bits]}}}


def _device(key: str, name: str, op: str = "==") -> dict[str, Any]:
    return match({"meta": {"key": key}}, name, op)


def _field(field: str, version: int) -> dict[str, Any]:
    return {"payload": {"protocol": "ip" if version == 4 else "ip6", "field": field}}


def _address(field: str, cidr: str, op: str = "==") -> dict[str, Any]:
    address, _, length = cidr.partition("/")
    return match(_field(field, _version(cidr)), {"prefix": {"addr": address, "len": int(length)}}, op)


def _chain(name: str, kind: str, hook: str, priority: int) -> Command:
    return {"add": {"chain": _in_table(name=name, type=kind, hook=hook, prio=priority, policy="accept")}}


def _rule(chain: str, comment: str, expressions: tuple[dict[str, Any], ...]) -> Command:
    return {"add": {"rule": _in_table(chain=chain, comment=comment, expr=list(expressions))}}


def _in_table(**fields: Any) -> dict[str, Any]:
    return {"family": FAMILY, "table": TABLE, **fields}
