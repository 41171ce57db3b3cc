"""Tests detecting kube-proxy's cluster CIDR from its rules, in every proxy mode and version."""

import pytest

from core.health.diagnostic import ERROR, OK
from datapath.checks import kube_proxy

OLD = "-A KUBE-SERVICES ! -s 10.244.0.0/16 -d 10.96.0.1/32 -p tcp -m tcp --dport 443 -j KUBE-MARK-MASQ"
IPTABLES = "-A KUBE-SVC-NPX46M4PTMTKRN6Y ! -s 10.244.0.0/16 -d 10.96.0.1/32 -p tcp -m tcp --dport 443 -j KUBE-MARK-MASQ"
IPVS = "-A KUBE-SERVICES ! -s 10.244.0.0/16 -m set --match-set KUBE-CLUSTER-IP dst,dst -j KUBE-MARK-MASQ"
NFTABLES = "ip daddr 10.96.0.1 tcp dport 443 ip saddr != 10.244.0.0/16 jump mark-for-masquerade"
NEWEST = "ip daddr @cluster-ips ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x00004000"
NO_RANGE = (
    "-A KUBE-SEP-A -s 10.244.1.3/32 -j KUBE-MARK-MASQ",
    "-A KUBE-SVC-A ! -i weave -d 10.96.0.1/32 -j KUBE-MARK-MASQ",
    "ip saddr != 192.0.2.0/24 drop",
)


@pytest.mark.parametrize("rule", [OLD, IPTABLES, IPVS, NFTABLES, NEWEST])
def test_cluster_cidr_is_parsed_from_the_rules_of_every_proxy_mode(rule: str) -> None:
    assert kube_proxy.cluster_cidrs([*NO_RANGE, rule, rule]) == ("10.244.0.0/16",)


def test_cluster_cidr_that_does_not_cover_the_ip_range_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kube_proxy, "_rules", lambda: iter([IPTABLES]))
    (wrong,) = kube_proxy.kube_proxy_findings(["10.32.0.0/12", "fd00::/64"])
    assert (wrong.verdict, "--cluster-cidr=10.32.0.0/12" in wrong.advice) == (ERROR, True)
    (good,) = kube_proxy.kube_proxy_findings(["10.244.128.0/17"])
    assert good.verdict == OK
