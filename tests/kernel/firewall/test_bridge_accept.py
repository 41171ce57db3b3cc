"""Tests that bridged packets get an ACCEPT rule only on hosts whose iptables would drop them."""

from contextlib import closing
from pathlib import Path

import pytest

from datapath.firewall import bridge_accept, iptables_accept
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize(
    ("setting", "policy", "is_needed"), [("1", "DROP", True), ("0", "DROP", False), ("1", "ACCEPT", False)]
)
@in_new_namespace
def test_rule_is_added_only_if_bridged_packets_are_filtered_and_dropped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str, policy: str, is_needed: bool
) -> None:
    # The real file exists only with the module br_netfilter.
    (tmp_path / "setting").write_text(f"{setting}\n")
    monkeypatch.setattr(iptables_accept, "BRIDGE_FILTERS", {4: tmp_path / "setting"})
    run(f"iptables-nft -P FORWARD {policy}")
    with closing(NftablesCache()) as cache:
        assert bridge_accept.passes("weave", cache) != is_needed
        bridge_accept.ensure("weave")
        assert bridge_accept.passes("weave", cache)
    assert ("-i weave -o weave" in run("iptables-nft -S FORWARD")) == is_needed
    bridge_accept.remove("weave")
    assert run("iptables-nft -S FORWARD") == f"-P FORWARD {policy}\n"
