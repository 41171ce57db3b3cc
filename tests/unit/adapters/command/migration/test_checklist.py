"""Tests what `weave import` finds before it changes a host."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.command.migration import autostart, checklist, proxy_clients, switch, units
from adapters.shared import systemd_unit
from adapters.shared.weave_net.report import parse_report
from adapters.shared.weave_net.router_options import RouterOptions

RECORDED = Path(__file__).parents[4] / "docker/weave_net/report-host2.json"


def recorded() -> dict:
    return json.loads(RECORDED.read_text())


@pytest.mark.skipif(shutil.which("ss") is None, reason="ss is not installed")
@pytest.mark.parametrize("kind", ["unix", "tcp"])
def test_only_open_clients_of_the_proxy_are_listed(tmp_path_factory: pytest.TempPathFactory, kind: str) -> None:
    path = str(tmp_path_factory.mktemp("proxy") / "s")
    family, address = (socket.AF_UNIX, path) if kind == "unix" else (socket.AF_INET, ("127.0.0.1", 0))
    with socket.create_server(address, family=family) as proxy, socket.socket(family) as client:
        listener = f"unix://{path}" if kind == "unix" else f"tcp://0.0.0.0:{proxy.getsockname()[1]}"
        router = SimpleNamespace(options=RouterOptions(["-H", listener]))
        assert proxy_clients.open_clients(router) == []
        client.connect(proxy.getsockname())
        with proxy.accept()[0]:
            (described,) = proxy_clients.open_clients(router)
    assert described.startswith(f"PID {os.getpid()} (")


@pytest.mark.parametrize(
    ("line", "commands"),
    [
        ("ExecStartPre=/usr/local/bin/weave launch --no-restart $PEERS", ["launch"]),
        ("ExecStop=-/opt/bin/weave stop", ["stop"]),
        ("ExecStartPost=weave --local attach web", ["attach"]),
        ("ExecStart=/bin/sh -c 'docker $(weave config) run web'", ["config"]),
        ("ExecStart=/usr/bin/env A=1 \\\n  weave expose", ["expose"]),
        ("ExecStart=/usr/bin/docker attach weave\nRequires=weave.service", []),
        ("ExecStart=/usr/bin/docker run --net=weave nginx", []),
        ("ExecStart=/usr/bin/docker run --net weave nginx", []),
        ("#ExecStop=weave stop", []),
    ],
)
def test_weave_commands_in_a_unit_are_recognised(line: str, commands: list[str]) -> None:
    assert units.commands_in(f"[Service]\n{line}\n") == commands


def test_first_host_names_the_hosts_that_the_gateway_cannot_serve() -> None:
    report = parse_report(recorded())
    host2, host1, host3 = report.peers
    assert (checklist.indirect_peers(report), list(checklist.notes(report, (), is_first=True))) == ([], [])
    chain = replace(report, connections=tuple(conn for conn in report.connections if conn.target != host3.name))
    assert checklist.indirect_peers(chain) == [host3]
    off = replace(report, peers=(host2, host1, replace(host3, is_connected=False)))
    (note,) = checklist.notes(off, (), is_first=True)
    assert "unreachable: host3" in note


def test_subnets_that_only_this_host_owns_are_named() -> None:
    cidrs = ("10.44.0.0/12", "10.44.1.1/24", "10.2.1.1/24")
    assert checklist.exclusive_subnets(parse_report(recorded()), cidrs) == ["10.44.1.0/24"]


def test_a_host_without_our_unit_would_not_start_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("WEAVE_RUNTIME_DIR", raising=False)
    monkeypatch.setattr(systemd_unit, "MANAGER", tmp_path / "systemd")
    assert "does not run systemd" in autostart.why_no_start_at_boot()
    directories = [tmp_path / "systemd", tmp_path / "vendor"]
    for directory in directories:
        directory.mkdir()
    monkeypatch.setattr(systemd_unit, "systemctl", lambda *_: SimpleNamespace(stdout=" ".join(map(str, directories))))
    monkeypatch.setattr(systemd_unit, "SEARCHED", str(autostart.own_command().parent))
    (directories[0] / "weave.service").write_text("ExecStart=/usr/bin/docker attach weave\n")
    assert f"weave.service {autostart.INSTALLED_UNIT}" in autostart.why_no_start_at_boot()
    shutil.copy(systemd_unit.SHIPPED[0], directories[1])
    assert autostart.why_no_start_at_boot() == ""


def test_control_c_during_the_switch_is_acknowledged_and_held_back(capfd: pytest.CaptureFixture[str]) -> None:
    with switch.uninterrupted() as received:
        signal.raise_signal(signal.SIGINT)
    assert received == [signal.SIGINT]
    assert "cannot be interrupted" in capfd.readouterr().err
