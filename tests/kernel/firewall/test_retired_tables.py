"""Tests that the nftables tables of earlier versions are removed."""

from __future__ import annotations

from datapath.firewall import retired_tables
from tests.kernel.datapath_world import Namespace
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_table_of_version_0_7_0_is_removed(host: Namespace) -> None:
    table = "table inet weave-notrack { chain output { type filter hook output priority -250; notrack; }; }"
    assert host.sh("nft", table).returncode == 0
    assert [host.run(retired_tables.check) for _ in range(2)] == ["", ""]
    assert "weave-notrack" not in host.sh("nft", "list", "tables").stdout
