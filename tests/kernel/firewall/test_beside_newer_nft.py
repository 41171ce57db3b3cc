"""Writes each of our tables beside a set of nft 1.1.2 or later, on which older versions crash."""

import re
import signal
import threading
from collections.abc import Callable

import pytest

from adapters.shared.weave_net import firewall
from adapters.tools.migration.switch import temporary_rules
from datapath.firewall import nftables, writer
from datapath.firewall.table import Chain, Table
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall.every_table import WRITERS, prepare
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import has_nftables_family
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def newer(host: Namespace, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], str]:
    """Runs the newer nft on a host that has one of its sets, and a linked bridge."""
    if reason := debian_root.why_none():
        pytest.skip(f"no newer nft: {reason}")
    try:
        command = debian_root.nft("trixie")
    except UnavailableError as error:
        pytest.skip(f"no newer nft: {error}")

    def run(script: str) -> str:
        result = host.sh(*command, script)
        assert result.returncode == 0, result.stderr
        return result.stdout

    run("table inet theirs { set banned { type ipv4_addr; }; }")
    if host.sh("nft", "list", "ruleset").returncode != -signal.SIGSEGV:
        pytest.skip("the nft of this machine does not crash on newer sets")
    monkeypatch.setattr(nftables, "_has_crashed", threading.Event())
    prepare(host)
    return run


@pytest.mark.parametrize("table", WRITERS)
def test_table_is_written_and_removed(host: Namespace, newer: Callable[[str], str], table: str) -> None:
    family, name = table.split()
    if not has_nftables_family(family):
        pytest.skip(f"this kernel lacks the nftables family {family}")
    host.run(lambda: WRITERS[table](host.path))
    assert " hook " in newer(f"list table {table}")
    assert host.run(lambda: writer.remove(family, name))
    assert table not in newer("list tables")


def test_table_that_the_newer_nft_has_written_is_replaced_in_its_own_family(
    host: Namespace, newer: Callable[[str], str]
) -> None:
    newer("table ip same { set saved { type ipv4_addr; }; }; table inet same { chain other { }; }")
    table = Table("same", (Chain("ours", ("ip saddr 192.0.2.1 drop",)),), family="ip")
    host.run(lambda: writer.apply(table))
    assert re.findall(r"(?:set|chain) (\w+)", newer("list ruleset")) == ["banned", "other", "ours"]


def test_migration_lifts_its_blocks(host: Namespace, newer: Callable[[str], str]) -> None:
    def migrate() -> str:
        with temporary_rules():
            firewall.block(6783)
            firewall.block_dns("172.17.0.1:53")
            return newer("list table inet weave-import")

    assert host.run(migrate).count(" drop") == 3
    assert newer("list tables") == "table inet theirs\n"
