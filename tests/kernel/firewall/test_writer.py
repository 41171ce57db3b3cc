"""Tests that the writer notices and repairs any other rule or chain, and keeps what the kernel has filled in."""

import json
import shlex
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from datapath.firewall import (
    agent_ports,
    egress_policy,
    forwarding,
    hooks,
    nat,
    nftables,
    overlay_firewall,
    services,
    writer,
)
from datapath.firewall.expressions import device, device_set
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.published_ports import PortsTable
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from datapath.firewall.table import Chain, Noted, Set, Table
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall import every_table
from tests.kernel.firewall.every_table import WRITERS, prepare
from tests.kernel.new_namespace import in_new_namespace
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import has_nftables_family
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
LEARNED = Set("learned", "type ipv4_addr", is_kept=True)
TABLE = Table(
    "t",
    (
        Chain("target", ("counter",)),
        Chain("input", ("ip saddr vmap @targets", Noted("tcp dport 22 drop", "a note")), hooks.EDGE_INPUT),
    ),
    (LEARNED, Set("targets", "type ipv4_addr : verdict", ("192.0.2.1 : goto target",))),
)
DAMAGES = {
    "a further rule": "insert rule inet t input accept",
    "a missing rule": "flush chain inet t target",
    "another policy": "add chain inet t input { type filter hook input priority -10; policy drop; }",
    "another priority": "delete chain inet t input; add chain inet t input { type filter hook input priority 7; }",
    "a further chain": "add chain inet t other { type filter hook output priority 0; policy drop; }",
    "a further map": "add map inet t other { type ipv4_addr : verdict; elements = { 192.0.2.9 : goto target }; }",
}
IS_INTACT: dict[str, Callable[[NftablesCache], bool]] = {
    "inet weave-agent-ports": lambda cache: agent_ports.observe(every_table.BRIDGES, cache)[0].is_intact,
    "inet weave-edge": lambda cache: nat.observe(cache).is_intact,
    "arp weave-edge": lambda cache: nat.observe(cache).is_intact,
    "bridge weave-edge": lambda cache: nat.observe(cache).is_intact,
    "inet weave-forwarding": lambda _: forwarding.is_intact((4, 6), every_table.NAT_RULES),
    "inet weave-guard": lambda cache: overlay_firewall.observe(cache).is_intact,
    "inet weave-policy": lambda cache: egress_policy.observe("weave", cache).is_intact,
    "inet weave-services": lambda cache: services.observe("weave", cache, StaleUdpFlows()).is_intact,
}
"""The tables that the reconciler observes."""
IN_CONTAINERS = ("inet weave-gwbridge", "inet weave-return-")
"""The tables that exist only in a container's namespace."""


def nft(script: str) -> str:
    return nftables.run(script)


@pytest.mark.parametrize("damage", DAMAGES)
@in_new_namespace
def test_damage_is_noticed_and_repaired_without_losing_kept_elements(damage: str) -> None:
    writer.apply(TABLE)
    writer.add_element("inet", "t", LEARNED.name, "192.0.2.7")
    assert writer.is_installed(TABLE)
    before = sorted(nft("list ruleset").splitlines())
    nft(DAMAGES[damage])
    assert not writer.is_installed(TABLE)
    writer.apply(TABLE)
    assert writer.is_installed(TABLE)
    assert sorted(nft("list ruleset").splitlines()) == before


@in_new_namespace
def test_dormant_table_is_woken() -> None:
    writer.apply(TABLE)
    nft("add table inet t { flags dormant; }")
    assert not writer.is_installed(TABLE)
    writer.apply(TABLE)
    assert "dormant" not in nft("list ruleset")


@in_new_namespace
def test_rule_with_another_text_but_the_same_note_is_another_rule() -> None:
    def with_port(port: int) -> Table:
        return Table("t", (Chain("input", (Noted(f"tcp dport {port} drop", "a note"),), hooks.EDGE_INPUT),))

    writer.apply(with_port(22))
    assert (writer.is_installed(with_port(22)), writer.is_installed(with_port(23))) == (True, False)
    assert writer.read("inet", "t").notes() == ["a note"]


@in_new_namespace
def test_rewriting_removes_a_chain_together_with_the_element_that_leads_to_it() -> None:
    writer.apply(TABLE)
    smaller = replace(TABLE, chains=TABLE.chains[1:], sets=(LEARNED, replace(TABLE.sets[1], elements=())))
    writer.apply(smaller)
    assert writer.is_installed(smaller)
    assert writer.read("inet", "t").elements("targets") == []


@in_new_namespace
def test_names_of_devices_are_never_patterns_or_syntax() -> None:
    names = ["a;b", 'a"b', "a$b"]
    writer.apply(Table("t", (Chain("c", (f"iifname {device('a*')} drop",)),), (device_set("names", names),)))
    assert sorted(writer.read("inet", "t").elements("names")) == sorted(names)
    assert r'iifname "a\*" drop' in nft("list ruleset")
    with pytest.raises(OSError, match="cannot contain the quote"):
        device('a"b')


@pytest.mark.parametrize("table", IS_INTACT)
def test_each_table_with_a_wrong_rule_or_policy_is_not_intact(host: Namespace, table: str) -> None:
    if not has_nftables_family(table.split()[0]):
        pytest.skip("this kernel lacks the nftables family")

    def check() -> None:
        with closing(NftablesCache()) as cache:
            for is_about_rule in (True, False):
                WRITERS[table](host.path)
                assert IS_INTACT[table](cache)
                items = json.loads(nftables.run("-j", f"list table {table}"))["nftables"]
                rule = [item["rule"] for item in items if "rule" in item][-1]
                chain = next(item["chain"]["name"] for item in items if item.get("chain", {}).get("type") == "filter")
                if is_about_rule:
                    nft(f"replace rule {table} {rule['chain']} handle {rule['handle']} accept")
                else:
                    nft(f"add chain {table} {chain} {{ policy drop; }}")
                assert not IS_INTACT[table](cache)

    prepare(host)
    host.run(check)


@pytest.mark.quick
def test_saved_ruleset_loads_before_any_device_exists(host: Namespace) -> None:
    """At a boot, one line that nft rejects would leave the host without its own firewall."""

    def save() -> str:
        for name, write in WRITERS.items():
            if not name.startswith(IN_CONTAINERS):
                write(host.path)
        return nft("list ruleset")

    prepare(host)
    saved, booted = host.run(save), Namespace()
    try:
        booted.run(lambda: nftables.check(saved))
    finally:
        booted.remove()


def test_tables_follow_a_renamed_bridge(host: Namespace) -> None:
    def rename() -> str:
        egress_policy.ensure(every_table.EGRESS, "weave")
        PortsTable("weave").ensure(every_table.PORTS)
        with closing(NftablesCache()) as cache:
            assert not egress_policy.observe("other", cache).is_intact
        egress_policy.ensure(every_table.EGRESS, "other")
        PortsTable("other").ensure(every_table.PORTS)
        return nft("list ruleset")

    ruleset = host.run(rename)
    assert ('"other"' in ruleset, '"weave"' in ruleset) == (True, False)


@pytest.mark.nightly("another version of nft")
@pytest.mark.parametrize("suite", ["bullseye", "trixie"])
def test_other_versions_of_nft_write_every_table_twice(
    host: Namespace, suite: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    try:
        _, root, program = debian_root.nft(suite)
    except UnavailableError as error:
        pytest.skip(f"no nft of {suite}: {error}")
    # The root directory has no /dev/stdin, so a script gets there as a file.
    inside = shlex.quote(
        f'cat >"{root}/script$$"; trap \'rm "{root}/script$$"\' EXIT; chroot {root} {program} "$@" /script$$'
    )
    (tmp_path / "nft").write_text(
        f'#!/bin/bash\nif [ "${{@: -1}}" = - ]; then exec sh -c {inside} - "${{@:1:$#-1}}"; fi\n'
        f'exec chroot {root} {program} "$@"\n'
    )
    (tmp_path / "nft").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/sbin:/usr/bin")
    prepare(host)
    # nft 0.9.8 cannot declare the maps for DNAT.
    unsupported = ("inet weave-ports", "inet weave-services") if suite == "bullseye" else ()
    tables = [name for name in WRITERS if name not in unsupported]

    def write_all() -> None:
        for name in tables * 2:
            WRITERS[name](host.path)
        with closing(NftablesCache()) as cache:
            assert [name for name in tables if name in IS_INTACT and not IS_INTACT[name](cache)] == []

    host.run(write_all)
