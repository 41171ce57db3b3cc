"""Finds out whom kube-proxy takes for a pod, for `weave doctor` on a node of Kubernetes.

kube-proxy puts the host's address in the place of a caller of a service, unless the caller is a pod. By default it
knows pods by the range that it was told (`--cluster-cidr`). If that is not the range of this network, pods do not see
who calls, and network policies judge the host instead of the caller. Its rules say what it was told, in any mode:

    iptables, IPVS  -A KUBE-SVC-… ! -s 10.244.0.0/16 -d … -j KUBE-MARK-MASQ
    nftables        ip daddr … ip saddr != 10.244.0.0/16 jump mark-for-masquerade

Without a service, or if it knows pods by something else than a range, there is no such rule. Source: `syncProxyRules`
of each mode, Kubernetes 1.20 to 1.36.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Iterator

from core.health.diagnostic import OK, WRONG, Finding
from datapath.firewall import nftables
from datapath.firewall.iptables_accept import PROGRAMS, legacy_tables

STRANGERS = re.compile(
    r"! -s (?P<iptables>[0-9a-f.:]+/\d+) .*-j KUBE-MARK-MASQ"
    r"|ip6? saddr != (?P<nftables>[0-9a-f.:]+/\d+) .*(?:jump mark-for-masquerade|mark set)"
)
"""A rule for who calls a service and is no pod."""
TABLES = (("ip", "kube-proxy"), ("ip6", "kube-proxy"))


def kube_proxy_findings(ranges: Iterable[str]) -> Iterator[Finding]:
    """Yield what there is to say about kube-proxy; `ranges` are those of this network."""
    known = cluster_cidrs(_rules())
    for each in ranges:
        network = ipaddress.ip_network(each, strict=False)
        found = [other for other in map(ipaddress.ip_network, known) if other.version == network.version]
        if not found:
            continue
        told = ", ".join(map(str, found))
        if any(int(other[0]) <= int(network[0]) and int(network[-1]) <= int(other[-1]) for other in found):
            yield Finding(OK, "kube-proxy", f"its cluster CIDR covers {each}")
            continue
        text = (
            f"its cluster CIDR is {told}, but pods are in {each}: service traffic is masqueraded, so pods see this "
            "node's address instead of the client's"
        )
        advice = f"run kube-proxy with --cluster-cidr={each} (clusterCIDR in its configuration), or weave with {told}"
        yield Finding(WRONG, "kube-proxy", text, f"{advice} (IPALLOC_RANGE)")


def cluster_cidrs(rules: Iterable[str]) -> tuple[str, ...]:
    """Return the ranges that kube-proxy takes for pods, by its rules as their tools print them."""
    matches = filter(None, map(STRANGERS.search, rules))
    return tuple(dict.fromkeys(match["iptables"] or match["nftables"] for match in matches))


def _rules() -> Iterator[str]:
    """Yield all rules that may be kube-proxy's. Raises: OSError."""
    for version, programs in PROGRAMS.items():
        for program in programs:
            # Reading a missing table of the legacy backend would create it.
            if program.endswith("-legacy") and "nat" not in legacy_tables(version):
                continue
            yield from nftables.run_tool(program, "-t", "nat", "-S").stdout.splitlines()
    for family, table in TABLES:
        yield from nftables.run_tool("nft", "list", "table", family, table).stdout.splitlines()
