"""The twin: on each host a plain bridge with `br_netfilter`, joined by a switch without it.

It follows the manual, never the code. A twin that copies the implementation hides its faults.
"""

from tests.plain_switch import kernel, twin_policy, twin_rules
from tests.plain_switch.layout import (
    BRIDGE,
    BYSTANDERS,
    CONTAINERS,
    ENDS,
    EXPORTS,
    EXPOSED,
    HOSTS,
    INTERFACE,
    JOINER,
    KEEP_CLIENTS,
    LAN_BRIDGE,
    LAN_HOST,
    OUTSIDE,
    PORTS,
    RENUMBERED,
    UNDERLAY,
    VERSIONS,
    Port,
    address_of,
    addresses_of,
    original_mac,
)
from tests.plain_switch.network import FORWARDING, SWITCH, Network, bridge_netfilter
from tests.plain_switch.steps import Change, Join, MarkRules, Policy

CORE = "core"
"""The bridge that stands for the overlay."""
REPLY_TABLE = 100
"""Behind a plain router's DNAT, a server must send its replies to that router."""
HOST_SYSCTLS = {
    **bridge_netfilter(is_on=True),
    **{f"ipv4/conf/{scope}/send_redirects": 0 for scope in ("all", "default")},
    "netfilter/nf_conntrack_tcp_be_liberal": 1,
}


class Twin(Network):
    """Plain bridges. Transports, agents and encryption do not exist here, so their changes do nothing."""

    @property
    def lan_owner(self) -> str:
        # On the host, conntrack would see each packet twice, which is a fault that the twin must not share.
        return SWITCH

    @property
    def ports_between_hosts(self) -> list[str]:
        return [f"{twin_rules.TRUNK}-{host}" for host in HOSTS]

    @property
    def bridges(self) -> list[tuple[str, str]]:
        return [*super().bridges, (SWITCH, CORE)]

    def start_hosts(self) -> None:
        self._attached_macs = {name: original_mac(name) for name in CONTAINERS}
        self[SWITCH].ip(*(f"link add {bridge} up type bridge mcast_snooping 0" for bridge in (CORE, LAN_BRIDGE)))
        for host in self.hosts:
            self._start_host(host)
        self._connect(LAN_HOST, twin_rules.LAN_PORT, LAN_BRIDGE)
        for host in EXPOSED:
            self[host].sysctl(FORWARDING)
            # Linux sends ARP requests from the first address whose subnet has the target, so the narrowest goes first.
            self[host].ip(*(f"addr add {cidr} dev {BRIDGE}" for cidr in reversed(self.cidrs_of(host))))
            self[host].nft(twin_rules.gateway_tables(host))
            if host != LAN_HOST:
                self[host].nft(twin_rules.unexposed_subnets_table(is_in_inner=self.setup.serves_inner_subnet))
            if self.setup.is_closed_on(host):
                self[host].nft(twin_rules.closed_subnet_table())
        for name in KEEP_CLIENTS:
            self[name].ip(f"rule add to {UNDERLAY.cidr(4)} sport {PORTS[Port.SERVER][0]} table {REPLY_TABLE}")

    def configure(self, name: str) -> None:
        super().configure(name)
        if name in KEEP_CLIENTS:
            self[name].ip(f"route replace default via {address_of(ENDS[OUTSIDE].gateway, 4, name)} table {REPLY_TABLE}")
        if name == RENUMBERED:
            self._write_exports()
            self._forget_former_endpoint()

    def attach(self, container: str, mac: str) -> None:
        if self._attached_macs[container] != mac:
            self._attached_macs[container] = mac
            for host in self.hosts:
                self[host].nft(twin_rules.non_ip_table(host, self._attached_macs))
        self.add_port(ENDS[container].host, container, mac=mac)
        self.raise_interface(container)
        self.wait_for_port(ENDS[container].host, self.port_name(container))

    def detach(self, container: str) -> None:
        self[container].ip(f"link del {INTERFACE}")

    def add_port(self, owner: str, name: str, *, bridge: str = BRIDGE, mac: str = "") -> None:
        super().add_port(owner, name, bridge=bridge, mac=mac)
        if bridge == BRIDGE and name not in BYSTANDERS:
            self[owner].ip(f"link set {self.port_name(name)} type bridge_slave hairpin on")

    def apply_policy(self, policy: Policy | None) -> None:
        for host in self.hosts:
            self[host].nft(twin_policy.tables(host, policy))

    def apply_change(self, change: Change) -> None:
        if isinstance(change, Join):
            self._start_host(JOINER)
            self[JOINER].nft(twin_policy.tables(JOINER, self.policy))
        for name in self.containers:
            self[name].ip(f"link set {INTERFACE} mtu {self.mtu}")
            self[ENDS[name].host].ip(f"link set {self.port_name(name)} mtu {self.mtu}")
        for host in self.hosts:
            self[host].ip(f"link set {BRIDGE} mtu {self.mtu}")

    def set_bridge_netfilter(self, *, is_on: bool) -> None:
        """Leave it on: the twin's NAT and policies depend on it, and the manual's do not."""

    def set_mark_rules(self, rules: MarkRules | None) -> None:
        """Leave them out; see `mark_rules.py`."""

    def _write_exports(self) -> None:
        rules = "".join(
            twin_rules.exports(version, {name: self.address_of(name, version) for name in self.exports})
            for version in VERSIONS
        )
        for host in EXPOSED:
            self[host].nft(rules)

    def _forget_former_endpoint(self) -> None:
        """An export moves its UDP flows away from an endpoint that has left. TCP connections stay with it."""
        (former,) = set(addresses_of(RENUMBERED, 4)) - {self.address_of(RENUMBERED, 4)}
        for host in EXPOSED:
            kernel.delete_udp_flows(self[host], port=EXPORTS[RENUMBERED], server=former)

    def _start_host(self, host: str) -> None:
        self[host].sysctl(HOST_SYSCTLS)
        self[host].ip(f"link add {BRIDGE} address {original_mac(host)} up type bridge mcast_snooping 0")
        self._connect(host, twin_rules.TRUNK, CORE)
        self[host].ip(f"link set {BRIDGE} mtu {self.mtu}")
        self[host].nft(twin_rules.switch_tables(host) + twin_rules.non_ip_table(host, self._attached_macs))
        self.attach_containers(host)

    def _connect(self, host: str, port: str, bridge: str) -> None:
        """Connect a host's bridge to one in the switch's namespace."""
        far = f"{port}-{host}"
        self[SWITCH].ip(f"link add {far} master {bridge} up type veth peer name {port} netns {self[host].path}")
        self[host].ip(f"link set {port} master {BRIDGE} up", f"link set {port} type bridge_slave hairpin on")
        self.wait_for_port(host, port)
        self.wait_for_port(SWITCH, far)
