"""Tests parsing the report of a Weave Net router. The tests of `weave import` use recorded reports."""

import pytest

from adapters.shared.weave_net.report import Connection, parse_report
from tests.unit.adapters.shared.weave_net.sample_reports import document


def test_owner_of_an_address_may_be_unreachable_and_the_gateway_is_not_a_host() -> None:
    report = parse_report(document("a", "a-gateway", ring=[("10.32.0.0", 128, "a"), ("10.32.0.128", 128, "b")]))
    assert [(peer.name, peer.is_connected) for peer in report.peers] == [("a", True), ("b", False)]
    owners = map(report.owner_of, ("10.32.0.127", "10.32.0.128", "10.32.1.0"))
    assert [owner and owner.name for owner in owners] == ["a", "b", None]


def test_only_an_outbound_connection_shows_the_port_of_its_target() -> None:
    assert parse_report(document("a", "a-b")).connections == (
        Connection("a", "b", "127.0.0.1", 6783),
        Connection("b", "a", "127.0.0.1", 0),
    )


@pytest.mark.parametrize(
    ("token", "size"), [("10.32.1.0", 1), ("10.31.255.255", 1), ("10.32.0.0", 0), ("10.32.0.0", 257)]
)
def test_ring_entry_outside_the_allocation_range_is_refused(token: str, size: int) -> None:
    with pytest.raises(ValueError, match=r"are not in 10\.32\.0\.0/24"):
        parse_report(document("a", ring=[(token, size, "a")]))
