"""Tests that whole nftables tables are found and deleted without the `nft` command."""

import pytest

from datapath.firewall.nftables_netlink import FAMILIES, delete_table, has_table
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize("family", FAMILIES)
@in_new_namespace
def test_table_is_deleted_with_its_content_and_only_in_its_own_family(family: str) -> None:
    run("nft " + "".join(f"add table {name} t; add chain {name} t c; add rule {name} t c accept;" for name in FAMILIES))
    assert has_table(family, "t")
    assert [delete_table(family, "t") for _ in range(2)] == [True, False]
    assert not has_table(family, "t")
    assert sorted(run("nft list tables").splitlines()) == sorted(
        f"table {name} t" for name in FAMILIES if name != family
    )
