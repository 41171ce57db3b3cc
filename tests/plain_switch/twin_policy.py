"""The twin's network policy, written from `policy.md`, `policy-rules.md` and "Policy enforcement" in `datapath.md`.

Each host judges the connections of its own containers in its forward chain, which is after DNAT and before SNAT. Its
input chain judges their connections to the host, which itself always reaches them. The bridge judges groups and raw
frames.
"""

import ipaddress
from collections.abc import Iterator
from dataclasses import dataclass

from tests.plain_switch.host_rules import IP
from tests.plain_switch.layout import (
    CONTAINERS,
    ENDS,
    EXPORTS,
    EXPOSED,
    PORTS,
    VERSIONS,
    Port,
    address_of,
    addresses_of,
    containers_on,
)
from tests.plain_switch.policy_rules import blocks_of
from tests.plain_switch.steps import Policy, Rule
from tests.plain_switch.twin_rules import ADDRESS_FIELDS, IS_GROUP, SEEN_AS_HOST, braces, lines

FAMILIES = ("ip", "ip6", "bridge")
UNSPECIFIED = {4: "0.0.0.0", 6: "::, fe80::/10"}
"""The source addresses that any container may use."""


@dataclass(frozen=True, slots=True)
class Opener:
    """One of the two ends that can have opened a connection."""

    direction: str
    """The direction of its packets, as conntrack calls it."""
    opposite: str
    mark: int
    """The bit of the connection mark that records it."""


OPENERS = (Opener("original", "reply", 2), Opener("reply", "original", 4))


def tables(host: str, policy: Policy | None) -> str:
    """Return input for `nft -f` that replaces the policy of a host."""
    text = "".join(f"add table {family} admission\ndelete table {family} admission\n" for family in FAMILIES)
    if policy is None:
        return text
    return text + _bridge_table(host, policy) + "".join(_ip_table(host, policy, version) for version in VERSIONS)


def _ip_table(host: str, policy: Policy, version: int) -> str:
    """A packet passes if the end that has opened its connection still may, or, except in TCP, if its sender may."""
    chains = "".join(_opener_chains(host, policy, version, opener) for opener in OPENERS)
    return f"""
table {IP[version]} admission {{
  {chains}
  chain forward {{ type filter hook forward priority 0
    ct state related,invalid,untracked accept
    {IP[version]} daddr {braces(blocks_of("groups", version))} accept
    meta pkttype broadcast accept
    meta l4proto tcp jump opened-by-original
    meta l4proto tcp drop
    {lines(f"ct mark & {opener.mark} != 0 jump opened-by-{opener.direction}" for opener in OPENERS)}
    {lines(f"ct direction {opener.direction} jump opened-by-{opener.direction}" for opener in OPENERS)}
    drop
  }}
  chain input {{ type filter hook input priority 0
    ct state related,invalid,untracked accept
    {IP[version]} daddr {braces(blocks_of("groups", version))} accept
    meta pkttype broadcast accept
    ct direction reply accept
    jump opened-by-original
    drop
  }}
}}
"""


def _opener_chains(host: str, policy: Policy, version: int, opener: Opener) -> str:
    """Return chains that accept a packet if the opener may open its connection, and otherwise return."""
    ip, name = IP[version], opener.direction
    client, server = f"ct {name} {ip} saddr", f"ct {opener.opposite} {ip} saddr"
    port = f"ct {opener.opposite} proto-src"
    own = [address for container in _selected(host, policy) for address in addresses_of(container, version)]
    allow, to_ingress = f"goto allow-{name}", f"goto ingress-{name}"

    egress = [f"{client} {address} {server} {address} {allow}" for address in own]
    egress.append(f"{client} != {braces(own)} {to_ingress}")
    egress += [f"{server} {block} return" for peer in policy.denied for block in blocks_of(peer, version)]
    egress += [f"{match} {to_ingress}" for match in _matches(policy.egress, version, server, port)]

    ingress = [f"{server} != {braces(own)} {allow}"]
    if host in EXPOSED and name == "original":
        is_host = f"ct mark & {SEEN_AS_HOST} != 0"
        ingress += [f"{is_host} {match} {allow}" for match in _matches_for(policy.ingress, host, version, port)]
        ingress.append(f"{is_host} return")
    ingress += [f"{match} {allow}" for match in _matches(policy.ingress, version, client, port)]
    return f"""
  chain allow-{name} {{ ct mark set ct mark & {SEEN_AS_HOST} | {opener.mark} accept; }}
  chain ingress-{name} {{
    {lines(ingress)}
  }}
  chain egress-{name} {{
    {lines(egress)}
  }}
  chain opened-by-{name} {{
    {lines(_exported_port_rules(host, policy, version, opener))}
    goto egress-{name}
  }}"""


def _exported_port_rules(host: str, policy: Policy, version: int, opener: Opener) -> Iterator[str]:
    """An exported UDP port opens a flow only to a peer that its ingress rules admit there."""
    ip, name = IP[version], opener.direction
    peer = f"ct reply {ip} {'saddr' if name == 'original' else 'daddr'}"
    port = f"ct {name} proto-src"
    exported = (container for container in _selected(host, policy) if container in EXPORTS)
    for address in (address for container in exported for address in addresses_of(container, version)):
        is_served = f"meta l4proto udp ct {name} {ip} saddr {address} {port} {PORTS[Port.SERVER][0]}"
        rules = policy.ingress and tuple(rule for rule in policy.ingress if rule.protocol in ("", "udp"))
        yield from (f"{is_served} {match} goto egress-{name}" for match in _matches(rules, version, peer, port))
        yield f"{is_served} return"


def _bridge_table(host: str, policy: Policy) -> str:
    """Return anti-spoofing, the ban on frames that a policy cannot judge, and the rules for groups."""
    ports = braces(f'"to-{name}"' for name in _selected(host, policy))
    unreadable = "ether type != { ip, ip6, arp } drop"
    spoofed = (
        f'iifname "to-{name}" {match} drop' for name in containers_on(host) for match in _foreign_sources(name, policy)
    )
    to_group = f"{IS_GROUP} meta l4proto udp"
    return f"""
table bridge admission {{
  chain group-egress {{
    {lines(_group_rules(policy.egress, "daddr"))}
  }}
  chain group-ingress {{
    {lines(_group_rules(policy.ingress, "saddr"))}
  }}
  chain prerouting {{ type filter hook prerouting priority -290
    iifname {ports} {unreadable}
    {lines(spoofed)}
  }}
  chain input {{ type filter hook input priority -200; iifname {ports} {to_group} jump group-egress; }}
  chain forward {{ type filter hook forward priority -200
    iifname {ports} {to_group} jump group-egress
    oifname {ports} {to_group} jump group-ingress
  }}
  chain postrouting {{ type filter hook postrouting priority 400; oifname {ports} {unreadable}; }}
}}
"""


def _selected(host: str, policy: Policy) -> list[str]:
    return [name for name in containers_on(host) if policy.selects(name)]


def _group_rules(rules: tuple[Rule, ...] | None, side: str) -> Iterator[str]:
    for version in VERSIONS:
        yield from (f"{match} return" for match in _matches(rules, version, f"{IP[version]} {side}", "th dport"))
    yield "drop"


def _foreign_sources(container: str, policy: Policy) -> Iterator[str]:
    """A container may use only its own addresses. A forwarder may use all but those of other containers and hosts."""
    for version, source, _ in ADDRESS_FIELDS:
        if policy.selects(container):
            own = addresses_of(container, version) if version in ENDS[container].versions else ()
            yield f"{source} != {braces((*own, UNSPECIFIED[version]))}"
        else:
            others = (name for name in (*CONTAINERS, *EXPOSED) if name != container)
            yield f"{source} {braces(address for name in others for address in addresses_of(name, version))}"


def _matches(rules: tuple[Rule, ...] | None, version: int, peer: str, port: str) -> Iterator[str]:
    """Yield a match for everything that the rules allow. `peer` and `port` are expressions."""
    if rules is None:
        yield ""
    for rule in rules or ():
        for name in rule.peers:
            yield f"{peer} {braces(blocks_of(name, version))} {_service_match(rule, port)}"


def _matches_for(rules: tuple[Rule, ...] | None, host: str, version: int, port: str) -> Iterator[str]:
    """Yield a match for everything that the rules allow to a host."""
    if rules is None:
        yield ""
    address = ipaddress.ip_address(address_of(host, version))
    for rule in rules or ():
        if any(address in ipaddress.ip_network(block) for name in rule.peers for block in blocks_of(name, version)):
            yield _service_match(rule, port)


def _service_match(rule: Rule, port: str) -> str:
    if not rule.protocol:
        return ""
    ports = f" {port} >= {PORTS[rule.port][0]} {port} <= {PORTS[rule.port][-1]}" if rule.port else ""
    return f"meta l4proto {rule.protocol}{ports}"
