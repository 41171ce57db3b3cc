"""The nftables rules of the operator and of kube-proxy, which the hosts of both networks get."""

from collections.abc import Sequence

from tests.kernel import kube_proxy_rules
from tests.kernel.kube_proxy_rules import MASQUERADE, Service
from tests.plain_switch.layout import (
    EXPOSED,
    MAIN,
    PORTS,
    SERVED,
    SERVICE_RANGE,
    VERSIONS,
    Port,
    Via,
    address_of,
    number_of,
    original_mac,
    service_address,
)

IP = {4: "ip", 6: "ip6"}
"""What nftables calls each version."""
SILENCE = """
table inet silence {
  chain output { type filter hook output priority 0
    meta l4proto igmp drop
    icmpv6 type { mld-listener-report, mld-listener-done, mld2-listener-report, nd-router-solicit } drop
  }
}
"""
"""Keeps a namespace from sending on its own timers, which would teach the bridges its address."""
DROP_INVALID = "table inet invalid { chain forward { type filter hook forward priority 0; ct state invalid drop; }; }"
NO_CONGESTION = "delete table bridge congestion"
ACCEPT_INVALID = "delete table inet invalid"


class ClusterService(Service):
    @property
    def target(self) -> str:
        return server_socket(self.endpoint)


def server_socket(address: str) -> str:
    """Return `ADDRESS:PORT` of the server at an address."""
    return f"{f'[{address}]' if ':' in address else address}:{PORTS[Port.SERVER].start}"


def cluster_service(name: str, version: int) -> Service:
    """Return the Kubernetes service whose only endpoint is this end."""
    return ClusterService(number_of(name), address_of(name, version))


def congestion(ports: Sequence[str]) -> str:
    """Return a table for a switch, which marks the ECN-capable packets between these ports.

    `ip6 ecn set` writes a single byte of the header, which Linux 7.3 refuses.
    """
    names = ", ".join(f'"{port}"' for port in ports)
    between = f"iifname {{ {names} }} oifname {{ {names} }}"
    return f"""
table bridge congestion {{ chain forward {{ type filter hook forward priority 0
  {between} ip ecn != not-ect ip ecn set ce
  {between} ether type ip6 @nh,0,16 & 0x30 != 0 @nh,0,16 set @nh,0,16 | 0x30
}}; }}
"""


def services(host: str) -> str:
    """Return the tables of an exposed host."""
    return "".join(
        _operators_table(host, version)
        + kube_proxy_rules.by_nftables(cluster_service(name, version) for name in SERVED)
        for version in VERSIONS
    )


def _operators_table(host: str, version: int) -> str:
    """Return plain DNAT rules, and two rules of kube-proxy that `kube_proxy_rules` leaves out.

    kube-proxy marks calls of a cluster IP for masquerading if they come from a node, and rejects those of a service
    without endpoints.

    `br_netfilter` also shows the host frames that it only bridges towards another gateway. A translation that changes
    nothing keeps them from all later NAT rules.
    """
    ip = IP[version]
    targets = ", ".join(
        f"{service_address(via, name, version)} : {address_of(name, version)}"
        for via in (Via.SERVICE, Via.OTHER_SERVICE)
        for name in SERVED
    )
    cluster_ips = ", ".join(cluster_service(name, version).address for name in SERVED)
    empty = ", ".join(service_address(Via.EMPTY_SERVICE, name, version) for name in SERVED)
    other_gateways = ", ".join(original_mac(other) for other in EXPOSED if other != host)
    mark = f"meta mark set meta mark | {MASQUERADE}"
    return f"""
table {ip} operator {{
  chain translate {{ dnat to {ip} daddr map {{ {targets} }}; }}
  chain prerouting {{ type nat hook prerouting priority -101
    ether daddr {{ {other_gateways} }} {ip} daddr {SERVICE_RANGE[version]} dnat to {ip} daddr
    {ip} saddr != {MAIN.cidr(version)} {ip} daddr {{ {cluster_ips} }} {mark}
    jump translate
  }}
  chain output {{ type nat hook output priority -101
    {ip} daddr {{ {cluster_ips} }} {mark}
    jump translate
  }}
  chain forward {{ type filter hook forward priority 0
    ether daddr {{ {other_gateways} }} accept
    {ip} daddr {{ {empty} }} reject
  }}
}}
"""
