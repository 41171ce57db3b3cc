"""Compares the answers of `weave doctor` about each ruleset of `rulesets.py` with what happens to real packets."""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from core.health.diagnostic import ERROR, INFO, OK, WARNING, Finding
from tests.kernel.agents import firewalld
from tests.kernel.checks.firewalled_host import EXPORTED_PORT, FirewalledHost
from tests.kernel.checks.rulesets import QUICK, ROWS, Row
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import BRIDGE_NF_CALL_IPTABLES, has_br_netfilter
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not shutil.which("iptables-nft"), reason="iptables is not installed"),
]
ANSWERS = {"+": "the firewall is open", "-": "the firewall blocks", "?": "cannot tell"}
ALL_OPEN = Row("+ + + +", OK, "")


@pytest.fixture
def host() -> Iterator[FirewalledHost]:
    with ExitStack() as stack:
        yield FirewalledHost(stack, version=4, port=6783)


def compare(host: FirewalledHost, row: Row) -> list[str]:
    """Check the packets and the answers against a row; return the commands that the doctor advises."""
    outcomes = row.outcomes.split()
    should_pass = [outcome.startswith("+") for outcome in outcomes]
    assert host.passes(should_pass) == should_pass
    findings = host.findings(knows_peer=row.knows_peer)
    subjects = (f"TCP {row.port}", f"UDP {row.port}", f"UDP {row.port + 1}", f"TCP port {EXPORTED_PORT}")
    for subject, outcome in zip(subjects, outcomes, strict=True):
        (result,) = (finding.result for finding in findings if subject in finding.result)
        assert result.startswith(ANSWERS[outcome[-1]]), result
    if row.dials:
        assert host.dials(expected=row.dials == "+") == (row.dials == "+")
        (result,) = (finding.result for finding in findings if "outbound connections" in finding.result)
        assert result.startswith(ANSWERS[row.dials]), result
    assert max((finding.verdict for finding in findings), key=(OK, INFO, WARNING, ERROR).index) == row.verdict, findings
    return commands_of(findings)


def commands_of(findings: list[Finding]) -> list[str]:
    return [command for finding in findings if (command := finding.advice.partition("run: ")[2])]


def follow_advice(host: FirewalledHost, commands: list[str], *, knows_peer: bool) -> None:
    """Run the doctor's commands until it has none. It names one obstacle at a time, such as input before output."""
    followed: list[str] = []
    assert host.unrelated_ports_pass(expected=False) == {False}
    while commands:
        assert not set(commands).intersection(followed), "the advice is repeated"
        host.run("\n".join(commands))
        assert host.unrelated_ports_pass(expected=False) == {False}, commands
        followed += commands
        commands = commands_of(host.findings(knows_peer=knows_peer))


def check_row(name: str, directory: Path) -> None:
    row = ROWS[name]
    with ExitStack() as stack:
        host = FirewalledHost(stack, version=row.version, port=row.port)
        # firewalld accepts every published port.
        if row.version == 4 and not name.startswith("firewalld"):
            host.publish_port()
        all_open = replace(row, outcomes=ALL_OPEN.outcomes, verdict=OK, dials="+" if row.knows_peer else "")
        compare(host, all_open)
        assert host.unrelated_ports_pass(expected=True) == {True}
        try:
            if name.startswith("ufw"):
                host.install_ufw(directory)
            elif name.startswith("firewalld"):
                host.start_firewalld(directory, firewalld.Firewalld2 if "firewalld 2" in name else firewalld.Firewalld)
        except (UnavailableError, firewalld.UnavailableError) as error:
            pytest.skip(str(error))
        host.run(row.script)
        host.reconcile()
        follow_advice(host, compare(host, row), knows_peer=row.knows_peer)
        if row.has_remedy:
            compare(host, all_open)


@pytest.mark.quick
@pytest.mark.parametrize("name", QUICK)
def test_common_ruleset(name: str, tmp_path: Path) -> None:
    check_row(name, tmp_path)


@pytest.mark.nightly("further firewalls")
@pytest.mark.parametrize("name", [name for name in ROWS if name not in QUICK])
def test_further_ruleset(name: str, tmp_path: Path) -> None:
    check_row(name, tmp_path)


def test_export_stays_open_after_nft_has_restored_the_rules_of_iptables(host: FirewalledHost) -> None:
    host.run("iptables-nft -A FORWARD -j REJECT")
    host.reconcile()
    host.run('saved=$(nft list table ip filter); nft flush ruleset; nft -f - <<<"$saved"')
    host.reconcile()
    compare(host, ALL_OPEN)


@pytest.mark.parametrize("backend", ["nft", "legacy"])
def test_unreadable_rules_are_a_warning(
    host: FirewalledHost, backend: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.run(f"iptables-{backend} -w -A INPUT -m conntrack --ctstate NEW -j DROP")
    (tmp_path / f"iptables-{backend}-save").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    compare(host, Row("-? -? -? +" if backend == "nft" else "-? -? -? +?", WARNING, ""))


@pytest.mark.skipif(not has_br_netfilter(), reason="br_netfilter is not loaded")
def test_rule_for_broadcasts_is_missed_only_while_the_bridge_exists(host: FirewalledHost) -> None:
    def warnings() -> str:
        return " ".join(item.result for item in host.findings(knows_peer=True) if item.verdict != OK)

    host.run(f"echo 1 >{BRIDGE_NF_CALL_IPTABLES}; iptables-nft -P FORWARD DROP")
    assert "blocks broadcast and multicast" in warnings()
    host.run("ip link del weave")
    assert warnings() == ""


def test_dockers_own_rules_are_no_warning_on_a_host_without_an_uplink(host: FirewalledHost) -> None:
    host.run("""
        ip link del eth0; ip link add docker_gwbridge up type bridge; ip addr add 172.18.0.1/16 dev docker_gwbridge
        iptables-nft -P FORWARD DROP
        iptables-nft -A FORWARD -o docker_gwbridge -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        iptables-nft -A FORWARD -i docker_gwbridge ! -o docker_gwbridge -j ACCEPT""")
    host.reconcile()
    assert [item.result for item in host.findings(knows_peer=False) if item.verdict in (WARNING, ERROR)] == []
