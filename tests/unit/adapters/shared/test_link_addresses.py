"""Tests which peers count as public, given this host's interfaces."""

import pytest

from adapters.shared import link_addresses


def test_own_public_address_is_no_public_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    """All hosts are often launched with the same list of peers."""
    monkeypatch.setattr(link_addresses, "link_addresses", lambda: {2: ["203.0.113.1/24"]})
    assert link_addresses.public_peers({"me": ["203.0.113.1"], "other": ["203.0.113.2"]}) == ["other"]


def test_link_local_peer_is_public_on_a_providers_segment(monkeypatch: pytest.MonkeyPatch) -> None:
    links = {2: ["203.0.113.1/24"], 3: ["192.168.1.2/24", "2001:db8::2/64"], 4: ["fe80::1/64"], 5: ["2001:db8:5::2/64"]}
    monkeypatch.setattr(link_addresses, "link_addresses", lambda: links)
    peers = {str(zone): [f"fe80::9%{zone}"] for zone in links}
    assert link_addresses.public_peers(peers) == ["2", "5"]
    assert link_addresses.public_peers(peers, ("fe80::/10",)) == []
