"""Tests the notes about clients that a healthy service may fail."""

import pytest

from core.events import PolicyExplain, ServiceSet, UnderlayChanged
from tests.unit.core.services.service_host import Host, export


def host_with(*addresses: str) -> Host:
    host = Host()
    host.process(host.book.happens(UnderlayChanged(addresses, 1376, (1376,) * len(addresses))))
    return host


@pytest.mark.parametrize(
    ("target", "is_own"), [("192.0.2.1", True), ("172.17.0.1", True), ("{}.lan", True), ("192.0.2.2", False)]
)
def test_import_of_the_hosts_own_port_names_the_firewall_rule(target: str, is_own: bool) -> None:
    host = host_with("192.0.2.1/24")
    target = target.format(host.book.replica.config.nickname)
    response = host.run_command(ServiceSet("media", "import", "80", (), (f"{target}:8096",)))
    for text in (response, "".join(host.services()[0].caveats)):
        assert ("'ufw allow in on weave to any port 8096 proto tcp'" in text) == is_own


@pytest.mark.parametrize(
    ("address", "target", "is_noted"),
    [("2001:db8::1/64", "web", True), ("fd00::1/64", "web", False), ("2001:db8::1/64", "[fd00::7]", False)],
)
def test_export_without_ipv6_targets_is_noted_on_a_host_with_ipv6(address: str, target: str, is_noted: bool) -> None:
    host = host_with("192.0.2.1/24", address)
    host.healthy["10.32.0.7:80"] = (host.attach("web", "10.32.0.7/12"),)
    response = host.run_command(export("site", "80", target))
    for text in (response, "".join(host.services()[0].caveats)):
        assert ("site is IPv4 only" in text) == is_noted


def test_why_does_not_call_the_path_to_such_an_import_fine() -> None:
    host = host_with("192.0.2.1/24")
    host.healthy["192.0.2.1:8096"] = ("192.0.2.1",)
    host.attach("proxy")
    host.run_command(ServiceSet("media", "import", "", (), ("192.0.2.1:8096",)))
    explanation = host.run_command(PolicyExplain("proxy", "media", "8096"))
    assert "ufw allow in on weave" in explanation
    assert "the network is fine" not in explanation
