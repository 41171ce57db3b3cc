"""A check of the launch and of `weave doctor`: finds the virtual machines that our first container cuts off the LAN.

Containers on plugin networks need Docker's gateway bridge, for whose `enable_icc=false` Docker turns on br_netfilter.
Docker 27.4 and later leave that off until then. It sends the frames of every bridge through the FORWARD chain, whose
policy Docker has set to DROP. This check only gives advice: the operator's bridge and firewall are not ours to change.
"""

import re
import shlex
from collections.abc import Collection, Iterator, Sequence

from core.health.diagnostic import WARNING, Finding
from datapath.firewall.agent_ports import RUNTIME_BRIDGE
from datapath.netlink.interfaces import Interface, interfaces, with_default_route
lazy from datapath.checks.host_firewall import paths
lazy from datapath.checks.host_firewall.decision import FAMILY_VERSIONS, Answer, decide
lazy from datapath.checks.host_firewall.reader import read_ruleset
lazy from datapath.checks.host_firewall.rules import Ruleset, Table

GUEST_KINDS = ("tun", "veth")
"""The kinds of the ports of virtual machines, and of containers."""
NIC_NAME = re.compile(r"eth\d|en[opsx]")
"""If the host is a container itself, its NIC is a veth with such a name."""
PROXMOX_BRIDGE, PROXMOX_PATTERN = re.compile(r"fwbr\d+i\d+"), "fwbr+"
"""Proxmox puts each guest with a firewall behind a bridge of its own, which a veth pair connects to the LAN's."""


def guest_findings(own_bridge: str) -> Iterator[Finding]:
    """Yield a warning for each bridge whose guests FORWARD would cut off. Raises: OSError."""
    links = interfaces()
    others = [link for link in links if link.kind == "bridge" and link.name != own_bridge]
    others = [link for link in others if not RUNTIME_BRIDGE.fullmatch(link.name)]
    routed = with_default_route([link.index for link in others]) if others else ()
    bridges = {link.name: link.name for link in others if joins_uplink_and_guests(link, links, routed)}
    bridges |= {link.name: PROXMOX_PATTERN for link in others if PROXMOX_BRIDGE.fullmatch(link.name)}
    if not bridges:
        return
    tables = [table for table in read_ruleset().tables if table.name == "filter" and table.program != "nft"]
    for pattern in dict.fromkeys(bridges.values()):
        names = [name for name in bridges if bridges[name] == pattern]
        if programs := [table.program for table in tables if any(drops_bridged_frames(table, name) for name in names)]:
            text = (
                f"the guests on the bridge {pattern} lose the LAN once a container has started on one of weavenet's "
                "Docker networks: Docker then filters bridged traffic, and the FORWARD chain drops theirs"
            )
            yield Finding(WARNING, "firewall", text, _remedy(pattern, programs))


def joins_uplink_and_guests(bridge: Interface, links: Sequence[Interface], routed: Collection[int]) -> bool:
    """Return whether a bridge connects guests to a LAN. `routed` are the interfaces with a default route."""
    ports = [link for link in links if link.master == bridge.index and link.kind != "dummy"]
    guests = [port for port in ports if port.kind in GUEST_KINDS and not NIC_NAME.match(port.name)]
    has_uplink = len(guests) < len(ports) or (bridge.index in routed and len(ports) > 1)
    return bool(guests) and has_uplink


def drops_bridged_frames(table: Table, bridge: str) -> bool:
    """Return whether a table of iptables drops what passes between the ports of a bridge.

    Rules that concern only some of that traffic, such as one port or established connections, are skipped.
    """
    frames = paths.bridged(bridge, FAMILY_VERSIONS[table.family])
    return decide(Ruleset((table,)), frames, by_default=True).answer is Answer.BLOCKED


def _remedy(bridge: str, programs: Sequence[str]) -> str:
    # Proxmox filters its guests in the same chain, and a rule at the top would disable that.
    position = "-A" if bridge == PROXMOX_PATTERN else "-I"
    rule = (position, "FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT")
    commands = [shlex.join((program, "-w", *rule)) for program in programs]
    unit = f"forward-{re.sub(r'[^A-Za-z0-9_.-]', '_', bridge)}.service"
    after = "pve-firewall.service pve-guests.service" if bridge == PROXMOX_PATTERN else "network.target"
    lines = (
        *("[Unit]", f"After={after}", "[Service]", "Type=oneshot"),
        *(f"ExecStart={command}" for command in commands),
        *("[Install]", "WantedBy=multi-user.target"),
    )
    install = f"printf '%s\\n' {shlex.join(lines)} >/etc/systemd/system/{unit} && systemctl enable --now {unit}"
    return f"run '{' && '.join(commands)}' now and at each boot; with systemd, this command does both: {install}"
