"""Tests parsing the output of Weave Net's `weave report` and `weave ps` for a migration."""

import json
from pathlib import Path
from typing import Any

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.options.settings import parse
from adapters.tools.migration.report_files import OldContainer, options_of, read_ps, read_report
from core.config import WEAVE_NET, SeedMode

REPORT = Path(__file__).parents[4] / "docker" / "weave_net" / "report.json"


def modified_report(tmp_path: Path, part: str, **values: Any) -> Path:
    document = json.loads(REPORT.read_text())
    document[part].update(values)
    path = tmp_path / "report"
    path.write_text(json.dumps(document))
    return path


def test_launch_options_reproduce_the_settings_in_the_report(tmp_path: Path) -> None:
    peers = [{"Name": f"8a:3e:3e:3e:3e:0{n}"} for n in range(3)]
    path = modified_report(
        tmp_path, "Router", Targets=["host2", "10.1.1.3:6790"], Peers=peers, TrustedSubnets=["10.1.0.0/16"]
    )
    settings = parse([*options_of(read_report(path), 1376), "--docker-api="], {})
    config = settings.config
    assert (config.peer, config.nickname, config.port) == ("8a:3e:3e:3e:3e:3e", "nicknamington", 6783)
    assert str(config.universe) == "10.32.0.0/12"
    assert (config.targets, config.trusted) == (("host2", "10.1.1.3:6790"), ("10.1.0.0/16",))
    (ip_range,) = config.universe.parts
    assert config.seed == SeedMode("seed", (WEAVE_NET,), 0, ((ip_range.lo, ip_range.hi),))
    assert (config.mtu, config.domain, config.discovery) == (1376, "weave.local.", True)


def test_report_without_a_ring_selects_consensus_mode(tmp_path: Path) -> None:
    args = options_of(read_report(modified_report(tmp_path, "IPAM", Entries=None)), None)
    assert parse([*args, "--docker-api="], {}).config.seed == SeedMode("consensus", (), 1)


def test_features_disabled_in_the_report_stay_disabled(tmp_path: Path) -> None:
    document = json.loads(REPORT.read_text())
    for part in ("IPAM", "DNS", "Proxy", "Plugin"):
        del document[part]
    document["Router"]["PeerDiscovery"] = False
    path = tmp_path / "report"
    path.write_text(json.dumps(document))
    args = options_of(read_report(path), None)
    config = parse([*args, "--docker-api="], {}).config
    assert (config.universe, config.dns, config.discovery) == (None, False, False)


def test_live_local_dns_entries_and_a_first_to_last_ip_range_are_parsed(tmp_path: Path) -> None:
    report = read_report(modified_report(tmp_path, "IPAM", Range="10.32.0.0-10.47.255.255"))
    assert [entry.name for entry in report.own_entries] == ["db.weave.local.", "printer.weave.local."]
    assert report.universe == "10.32.0.0/12"


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"Router": 7}', '{"Router": {"Name": "a"}}', "\x01\xff", "null"])
def test_invalid_or_missing_report_is_refused(tmp_path: Path, text: str) -> None:
    path = tmp_path / "report"
    path.write_text(text)
    with pytest.raises(Failure, match="is not what 'weave report'"):
        read_report(path)
    with pytest.raises(Failure, match="No such file"):
        read_report(tmp_path / "nothing")


def test_ps_output_with_crlf_line_endings_is_parsed(tmp_path: Path) -> None:
    path = tmp_path / "ps"
    path.write_text("weave:expose 7a:c4:8b:a1:e6:ad\r\ncaa1d4ee2570 ba:8c:b9:dc:e1:c9 10.2.1.1/24 10.2.2.1/24\r\n")
    expected = (OldContainer("weave:expose", ()), OldContainer("caa1d4ee2570", ("10.2.1.1/24", "10.2.2.1/24")))
    assert read_ps(path) == expected


@pytest.mark.parametrize("line", ["hello", "a 7a:c4:8b:a1:e6:ad 10.2.1.300/24", "a 7a:c4:8b:a1:e6", "; rm 7a"])
def test_invalid_ps_line_is_refused_with_its_line_number(tmp_path: Path, line: str) -> None:
    path = tmp_path / "ps"
    path.write_text(f"caa1d4ee2570 ba:8c:b9:dc:e1:c9 10.2.1.1/24\n{line}\n")
    with pytest.raises(Failure, match="line 2"):
        read_ps(path)
