"""Rules like those of kube-proxy 1.20 (iptables) and 1.33 (nftables), reduced to one endpoint for each service."""

from collections.abc import Iterable
from dataclasses import dataclass

PORT = 80
"""The port of every service. Endpoints listen on port 8000."""
ENDPOINT_PORT = 8000
PROTOCOLS = ("tcp", "udp")
MASQUERADE = 0x4000


@dataclass(frozen=True, slots=True)
class Service:
    """A service with a cluster IP and a node port."""

    number: int
    endpoint: str

    @property
    def is_ipv6(self) -> bool:
        return ":" in self.endpoint

    @property
    def address(self) -> str:
        return f"fd00:96::{self.number}" if self.is_ipv6 else f"10.96.0.{self.number}"

    @property
    def node_port(self) -> int:
        return 30_000 + self.number

    @property
    def target(self) -> str:
        return f"[{self.endpoint}]:{ENDPOINT_PORT}" if self.is_ipv6 else f"{self.endpoint}:{ENDPOINT_PORT}"


def by_iptables(services: Iterable[Service]) -> str:
    """Return input for `iptables-restore` or `ip6tables-restore`. The services must share an address family."""
    chains, rules = [], []
    for service in services:
        name, host = f"KUBE-SVC-{service.number}", f"{service.endpoint}/{128 if service.is_ipv6 else 32}"
        chains.append(f":{name} - [0:0]")
        rules.append(f"-A {name} -s {host} -j KUBE-MARK-MASQ")
        for protocol in PROTOCOLS:
            rules += [
                f"-A KUBE-SERVICES -d {service.address} -p {protocol} --dport {PORT} -j {name}",
                f"-A KUBE-NODEPORTS -p {protocol} --dport {service.node_port} -j KUBE-MARK-MASQ",
                f"-A KUBE-NODEPORTS -p {protocol} --dport {service.node_port} -j {name}",
                f"-A {name} -p {protocol} -j DNAT --to-destination {service.target}",
            ]
    own = [f":KUBE-{name} - [0:0]" for name in ("SERVICES", "NODEPORTS", "POSTROUTING", "MARK-MASQ")]
    return "\n".join(
        (
            "*nat",
            *own,
            *chains,
            *(f"-A {hook} -j KUBE-{hook if hook == 'POSTROUTING' else 'SERVICES'}" for hook in HOOKS),
            f"-A KUBE-MARK-MASQ -j MARK --or-mark {MASQUERADE:#x}",
            f"-A KUBE-POSTROUTING -m mark ! --mark {MASQUERADE:#x}/{MASQUERADE:#x} -j RETURN",
            f"-A KUBE-POSTROUTING -j MARK --xor-mark {MASQUERADE:#x}",
            "-A KUBE-POSTROUTING -j MASQUERADE --random-fully",
            *rules,
            "-A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS",
            "COMMIT\n",
        )
    )


HOOKS = ("PREROUTING", "OUTPUT", "POSTROUTING")


def by_nftables(services: Iterable[Service]) -> str:
    """Return input for `nft -f`. The services must share an address family."""
    chains, addresses, ports, family = "", [], [], "ip"
    for service in services:
        family, name = "ip6" if service.is_ipv6 else "ip", f"service-{service.number}"
        own = f"{family} saddr {service.endpoint} jump mark-for-masquerade"
        translate = f"meta l4proto {{ tcp, udp }} dnat to {service.target}"
        chains += f"chain {name} {{ {own}; {translate}; }}\nchain external-{name} {{ jump mark-for-masquerade; "
        chains += f"goto {name}; }}\n"
        for protocol in PROTOCOLS:
            addresses.append(f"{service.address} . {protocol} . {PORT} : goto {name}")
            ports.append(f"{protocol} . {service.node_port} : goto external-{name}")
    return f"""
table {family} kube-proxy {{
  chain mark-for-masquerade {{ meta mark set meta mark | {MASQUERADE}; }}
  {chains}
  chain services {{
    {family} daddr . meta l4proto . th dport vmap {{ {", ".join(addresses)} }}
    fib daddr type local meta l4proto . th dport vmap {{ {", ".join(ports)} }}
  }}
  chain prerouting {{ type nat hook prerouting priority dstnat; jump services; }}
  chain output {{ type nat hook output priority -100; jump services; }}
  chain postrouting {{ type nat hook postrouting priority srcnat;
    meta mark & {MASQUERADE} != 0 meta mark set meta mark ^ {MASQUERADE} masquerade fully-random; }}
}}
"""
