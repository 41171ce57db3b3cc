"""Tests `weave why` for an outside client of an export."""

from dataclasses import replace

import pytest

from core.events import PolicyExplain, UnderlayChanged
from tests.unit.core.services.service_host import Host, export

HOST = "192.0.2.1"


def exporting_host(*, keeps_client_address: bool) -> Host:
    """Return a host that exports `web` in the default subnet. The container `other` has a subnet of its own."""
    host = Host()
    host.process(host.book.happens(UnderlayChanged((f"{HOST}/24",), 1376, (1376,))))
    host.healthy["10.32.0.7:80"] = (host.attach("web", "10.32.0.7/24"),)
    host.attach("other", "10.77.0.5/24")
    host.run_command(replace(export("site", "80", "web"), keeps_client_address=keeps_client_address))
    host.check_paths()
    return host


@pytest.mark.parametrize(
    ("client", "keeps_client_address", "outcome", "detail"),
    [
        ("203.0.113.7", True, "allowed", ""),
        ("10.50.0.9", True, "allowed", ""),
        ("10.32.0.99", True, "dropped", "lies in 10.32.0.0/24"),
        ("10.77.0.9", True, "dropped", "--masquerade"),
        ("10.77.0.9", False, "allowed", ""),
        ("10.32.0.99", False, "unknown", "ip route get 10.32.0.99"),
        ("web", True, "allowed", ""),
    ],
)
def test_outside_client_with_an_address_in_a_subnet_of_the_overlay(
    client: str, keeps_client_address: bool, outcome: str, detail: str
) -> None:
    text = exporting_host(keeps_client_address=keeps_client_address).run_command(PolicyExplain(client, HOST, "80"))
    assert (text.partition(":")[0], detail in text) == (outcome, True), text


def test_answer_has_the_problem_of_the_export() -> None:
    host = exporting_host(keeps_client_address=False)
    assert "service site" not in host.run_command(PolicyExplain("203.0.113.7", HOST, "80"))
    host.healthy.clear()
    host.run_checks()
    assert "but the service site has a problem: no healthy" in host.run_command(
        PolicyExplain("203.0.113.7", HOST, "80")
    )
    assert "service site" not in host.run_command(PolicyExplain("203.0.113.7", HOST, "81"))
