"""The nftables table `weave-forwarding`, which drops what the host would not route without weavenet.

`datapath.firewall.forwarding` installs it. These packets pass:

- Those from and to our bridge, about which `weave-edge` decides.
- Those of established connections, and those that DNAT has translated, as for an export to another machine.
- Frames that a bridge only bridges. With br_netfilter, they come to the hook `forward` too.
- Those from interfaces on which the administrator has enabled forwarding.
- Those from a bridge that was created after the table. If Docker or libvirt starts while no agent runs, nobody removes
  the table, and their guests must still get out.
"""

import socket
from collections.abc import Iterable, Mapping, Sequence

from core.kernel.nat_objects import NatRules
from datapath.firewall import hooks
from datapath.firewall.expressions import DROP, IS_ESTABLISHED, IS_TRANSLATED, PROTOCOLS, device, range_set
from datapath.firewall.table import Chain, Table
from datapath.netlink import interfaces

TABLE = "weave-forwarding"


def build(nat_rules: NatRules, routers: Mapping[int, Sequence[str]], inherited: Sequence[int]) -> Table:
    """Return the table for the host's present devices. Raises: OSError.

    `routers` has each IP version whose forwarding is ours, with the interfaces that forward by themselves. `inherited`
    are the versions that 0.18.0 has turned on.
    """
    bridge = device(nat_rules.bridge)
    others = {it.name: it.mac for it in interfaces.interfaces(kind="bridge") if it.name != nat_rules.bridge}
    rules = [f"{match} accept" for match in (f"oifname {bridge}", f"iifname {bridge}", IS_ESTABLISHED, IS_TRANSLATED)]
    for name in _writable(others):
        rules.append(f"iifname {device(name)} oifname {device(name)} ether daddr != {others[name]} accept")
    for version in inherited:
        rules.append(_inherited_rule(version, nat_rules.sources))
    if routers:
        rules.append(f'meta iifkind "bridge" iifname != {_names((nat_rules.bridge, *others))} accept')
    for version, names in routers.items():
        if _writable(names):
            rules.append(f"meta nfproto ipv{version} iifname {_names(names)} accept")
        rules.append(f"meta nfproto ipv{version} {DROP}")
    return Table(TABLE, (Chain("forward", tuple(rules), hooks.FORWARDING),))


def _inherited_rule(version: int, sources: Sequence[str]) -> str:
    """Return the rule that drops connections from public to private addresses, which arrive on an uplink."""
    names = dict(socket.if_nameindex())
    uplinks = _writable(names[index] for index in interfaces.with_default_route(list(names)))
    ip, private = PROTOCOLS[version], ", ".join(range_set("", version, sources).elements)
    from_uplink = f"iifname {_names(uplinks)} " if uplinks else ""
    return f"{from_uplink}{ip} saddr != {{ {private} }} {ip} daddr {{ {private} }} {DROP}"


def _writable(names: Iterable[str]) -> list[str]:
    """Return the names, sorted, without those that a rule cannot contain."""
    return sorted(name for name in names if '"' not in name)


def _names(names: Iterable[str]) -> str:
    return f"{{ {', '.join(map(device, _writable(names)))} }}"
