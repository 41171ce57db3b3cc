"""A `weave doctor` check for Kubernetes nodes that compares kube-proxy's cluster CIDR with the IP range.

kube-proxy masquerades service traffic unless it comes from a pod, and by default it identifies pods by
`--cluster-cidr`. If that does not cover our IP range, pods see the node's address instead of the client's, and network
policies are applied to the wrong source. The CIDR can be read from kube-proxy's rules in every mode:

    iptables, IPVS  -A KUBE-SVC-… ! -s 10.244.0.0/16 -d … -j KUBE-MARK-MASQ
    nftables        ip daddr … ip saddr != 10.244.0.0/16 jump mark-for-masquerade

There is no such rule if there are no services, or if kube-proxy detects local traffic by another method. Source:
`syncProxyRules` of each mode, Kubernetes 1.20 to 1.36.
"""

import ipaddress
import re
from collections.abc import Iterable, Iterator

from core.health.diagnostic import ERROR, OK, Finding
from datapath.firewall import nftables
from datapath.firewall.iptables_accept import PROGRAMS, legacy_tables

MASQUERADE_RULE = re.compile(
    r"! -s (?P<iptables>[0-9a-f.:]+/\d+) .*-j KUBE-MARK-MASQ"
    r"|ip6? saddr != (?P<nftables>[0-9a-f.:]+/\d+) .*(?:jump mark-for-masquerade|mark set)"
)
"""Matches a rule that masquerades service traffic from outside the cluster CIDR."""
TABLES = (("ip", "kube-proxy"), ("ip6", "kube-proxy"))


def kube_proxy_findings(ranges: Iterable[str]) -> Iterator[Finding]:
    """Yield a finding for each of our IP `ranges` for whose family kube-proxy has a cluster CIDR."""
    detected = cluster_cidrs(_rules())
    for cidr in ranges:
        network = ipaddress.ip_network(cidr, strict=False)
        same_family = [other for other in map(ipaddress.ip_network, detected) if other.version == network.version]
        if not same_family:
            continue
        configured = ", ".join(map(str, same_family))
        if any(int(other[0]) <= int(network[0]) and int(network[-1]) <= int(other[-1]) for other in same_family):
            yield Finding(OK, "kube-proxy", f"its cluster CIDR covers {cidr}")
            continue
        text = (
            f"its cluster CIDR is {configured}, but pods are in {cidr}: service traffic is masqueraded, so pods see "
            "this node's address instead of the client's"
        )
        advice = (
            f"run kube-proxy with --cluster-cidr={cidr} (clusterCIDR in its configuration), or weave with {configured}"
        )
        yield Finding(ERROR, "kube-proxy", text, f"{advice} (IPALLOC_RANGE)")


def cluster_cidrs(rules: Iterable[str]) -> tuple[str, ...]:
    """Extract the cluster CIDRs from rules as printed by iptables or nft."""
    matches = filter(None, map(MASQUERADE_RULE.search, rules))
    return tuple(dict.fromkeys(match["iptables"] or match["nftables"] for match in matches))


def _rules() -> Iterator[str]:
    """Yield all rules that may belong to kube-proxy. Raises: OSError."""
    for version, programs in PROGRAMS.items():
        for program in programs:
            # Listing a missing iptables-legacy table would create it.
            if program.endswith("-legacy") and "nat" not in legacy_tables(version):
                continue
            yield from nftables.run_tool(program, "-t", "nat", "-S").stdout.splitlines()
    for family, table in TABLES:
        yield from nftables.run_tool("nft", "list", "table", family, table).stdout.splitlines()
