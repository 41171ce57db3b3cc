"""Compares the rules of a host with every feature with `ruleset.nft`, so that a review sees each change.

After an intended change, run this file with `WEAVE_UPDATE_GOLDEN=1`.
"""

import os
import re
from pathlib import Path

import pytest

from datapath.firewall import hooks, iptables_accept, link_layer_tables, overlay_firewall, services, writer
from datapath.firewall.table import Table
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall.every_table import WRITERS, prepare
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import ROOT

pytestmark = pytest.mark.quick
GOLDEN = Path(__file__).with_name("ruleset.nft")
HASH = re.compile(r' comment "#\w+"|#\w{12} ')
SOURCES = {path.relative_to(ROOT).as_posix(): path.read_text("utf-8") for path in ROOT.glob("datapath/**/*.py")}


@NEEDS_PRIVILEGES
def test_host_with_every_feature_has_the_golden_ruleset(host: Namespace, monkeypatch: pytest.MonkeyPatch) -> None:
    tables: dict[str, Table] = {}
    monkeypatch.setattr(writer, "apply", lambda table: tables.update({f"{table.family} {table.name}": table}))
    # The kernel has every feature, and iptables drops by default.
    for module, probe in (
        (overlay_firewall, "can_match_esp"),
        (overlay_firewall, "can_match_source"),
        (link_layer_tables, "_is_supported"),
        (link_layer_tables, "_may_rewrite_arp"),
        (writer, "is_supported"),
        (iptables_accept, "is_needed"),
        (services, "needs_marks"),
    ):
        monkeypatch.setattr(module, probe, lambda *_: True)
    monkeypatch.setattr("datapath.firewall.dns_redirect._is_supported", lambda: True)
    prepare(host)
    for name, write in WRITERS.items():
        if name not in tables:
            host.run(lambda write=write: write(host.path))
    text = "\n".join(HASH.sub("", writer.render(tables[name])) for name in WRITERS)
    if os.environ.get("WEAVE_UPDATE_GOLDEN"):
        GOLDEN.write_text(text, "utf-8")
    assert text == GOLDEN.read_text("utf-8")


def test_golden_ruleset_has_every_table() -> None:
    lines = (line for text in SOURCES.values() for line in text.splitlines() if re.match(r"(FAMILY, )?TABLE = ", line))
    names = {name for line in lines for name in re.findall(r'"(weave-[a-z-]+)', line)}
    assert names | {"weave-return-"} == {re.sub(r"[0-9].*", "", table.split()[1]) for table in WRITERS}


def test_only_the_writer_applies_scripts_and_only_one_file_defines_hooks() -> None:
    assert [name for name, text in SOURCES.items() if "nftables.apply" in text] == ["datapath/firewall/writer.py"]
    assert [name for name, text in SOURCES.items() if re.search(r'\bHook\("', text)] == ["datapath/firewall/hooks.py"]
    used = {name for text in SOURCES.values() for name in re.findall(r"\bhooks\.([A-Z_]+)\b", text)}
    assert used == {name for name, value in vars(hooks).items() if isinstance(value, hooks.Hook)}
