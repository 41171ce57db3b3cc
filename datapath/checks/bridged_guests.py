"""A check of the launch and of `weave doctor`: finds the virtual machines that our first container cuts off the LAN.

Containers on plugin networks need Docker's gateway bridge, for whose `enable_icc=false` Docker turns on br_netfilter.
Docker 27.4 and later leave that off until then. It sends the frames of every bridge through the FORWARD chain, whose
policy Docker has set to DROP. This check only gives advice: the operator's bridge and firewall are not ours to change.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence

from core.health.diagnostic import WARNING, Finding
from datapath.firewall import iptables_accept
from datapath.firewall.agent_ports import RUNTIME_BRIDGE
from datapath.netlink.interfaces import Interface, interfaces, with_default_route

GUEST_KINDS = ("tun", "veth")
"""The kinds of the ports of virtual machines, and of containers."""
NIC_NAME = re.compile(r"eth\d|en[opsx]")
"""If the host is a container itself, its NIC is a veth with such a name."""
VERDICTS = ("ACCEPT", "DROP", "REJECT")
NEUTRAL_OPTIONS = ("-m", "--comment", "--reject-with", "--physdev-is-bridged")
"""The options of a rule that exclude no bridged frame."""

Rule = dict[str, tuple[bool, str]]
"""For each option of an iptables rule: whether it is negated, and its value."""


def guest_findings(own_bridge: str) -> Iterator[Finding]:
    """Yield a warning for each bridge whose guests FORWARD would cut off. Raises: OSError."""
    links = interfaces()
    others = [link for link in links if link.kind == "bridge" and link.name != own_bridge]
    others = [link for link in others if not RUNTIME_BRIDGE.fullmatch(link.name)]
    routed = with_default_route([link.index for link in others]) if others else ()
    bridges = [link.name for link in others if joins_uplink_and_guests(link, links, routed)]
    if not bridges:
        return
    tables = {program: iptables_accept.filter_table(program) for program, _ in iptables_accept.chains((4, 6))}
    for bridge in bridges:
        if programs := [program for program, table in tables.items() if drops_bridged_frames(table, bridge)]:
            text = (
                f"the guests on the bridge {bridge} lose the LAN once a container has started on one of weavenet's "
                "Docker networks: Docker then filters bridged traffic, and the FORWARD chain drops theirs"
            )
            yield Finding(WARNING, "firewall", text, _remedy(bridge, programs))


def joins_uplink_and_guests(bridge: Interface, links: Sequence[Interface], routed: Collection[int]) -> bool:
    """Return whether a bridge connects guests to a LAN. `routed` are the interfaces with a default route."""
    ports = [link for link in links if link.master == bridge.index and link.kind != "dummy"]
    guests = [port for port in ports if port.kind in GUEST_KINDS and not NIC_NAME.match(port.name)]
    has_uplink = len(guests) < len(ports) or (bridge.index in routed and len(ports) > 1)
    return bool(guests) and has_uplink


def drops_bridged_frames(table: Sequence[str], bridge: str) -> bool:
    """Return whether a filter table, as printed by `iptables -S`, drops what passes between the ports of a bridge.

    Rules that concern only some of that traffic, such as one port or established connections, are skipped.
    """
    chains: dict[str, list[Rule]] = {}
    for rule in (_parse(line) for line in table if line.startswith("-A ")):
        chains.setdefault(rule.pop("-A")[1], []).append(rule)
    verdict = _verdict(chains, iptables_accept.CHAIN, bridge)
    return verdict != "ACCEPT" if verdict else f"-P {iptables_accept.CHAIN} DROP" in table


def _verdict(chains: Mapping[str, Sequence[Rule]], chain: str, bridge: str) -> str:
    """Return one of `VERDICTS`; empty if the chain returns. The kernel allows no loops among chains."""
    for rule in chains.get(chain, ()):
        if not all(_matches(option, *setting, bridge) for option, setting in rule.items()):
            continue
        _, target = rule.get("-j") or rule.get("-g") or (False, "")
        verdict = target if target in VERDICTS else _verdict(chains, target, bridge)
        if verdict or target == "RETURN" or "-g" in rule:
            return verdict
    return ""


def _matches(option: str, is_negated: bool, value: str, bridge: str) -> bool:
    """Return whether one option of a rule holds for all frames within a bridge."""
    if option in ("-i", "-o"):
        return (bridge.startswith(value[:-1]) if value.endswith("+") else bridge == value) != is_negated
    if option in ("--ctstate", "--state"):
        return ("NEW" in value.split(",")) != is_negated
    return option in ("-j", "-g", *NEUTRAL_OPTIONS) and not is_negated


def _parse(line: str) -> Rule:
    rule: Rule = {}
    # A comment may contain anything.
    words = re.sub(r'"(\\.|[^"\\])*"', "text", line).split()
    for before, word, after in zip(("", *words), words, (*words[1:], ""), strict=False):
        if word.startswith("-"):
            rule[word] = before == "!", after
    return rule


def _remedy(bridge: str, programs: Sequence[str]) -> str:
    commands = [
        shlex.join((program, "-w", "-I", "FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT")) for program in programs
    ]
    unit = f"forward-{re.sub(r'[^A-Za-z0-9_.-]', '_', bridge)}.service"
    lines = (
        *("[Unit]", "After=network.target", "[Service]", "Type=oneshot"),
        *(f"ExecStart={command}" for command in commands),
        *("[Install]", "WantedBy=multi-user.target"),
    )
    install = f"printf '%s\\n' {shlex.join(lines)} >/etc/systemd/system/{unit} && systemctl enable --now {unit}"
    return f"run '{' && '.join(commands)}' now and at each boot; with systemd, this command does both: {install}"
