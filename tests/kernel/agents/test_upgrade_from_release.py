"""Hosts that run an earlier release are upgraded one by one, and lose no packet, DNS record or recording."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.hosts import Lab, peer_name
from core.events import AttachRequested, OpsDone
from core.formats.recording import Recording
from core.version import VERSION
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.releases import VERSION_0_6_0, VERSION_0_7_0, VERSION_0_8_0, released_weave
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
NAME = f"wnur{os.getpid()}"
PASSWORDS = {"fastdp": "", "sleeve": "correct horse battery"}


@pytest.fixture(scope="module", params=[VERSION_0_6_0, VERSION_0_7_0, VERSION_0_8_0])
def old_weave(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(request.param, tmp_path_factory.mktemp("release"))


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(lab_file(NAME, "AB", launch=None, containers=("A.a", "B.b"))) as lab:
        yield lab


def run(lab: Lab, location: str, *args: str) -> str:
    result = lab.run(location, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def wait_for_transport(lab: Lab, transport: str) -> None:
    for host in "AB":
        eventually(lambda host=host: f" {transport} " in run(lab, host, "weave", "status", "connections"))


def helper_modules(host: str) -> list[str]:
    """Return the module of each process that belongs to a host."""
    variable = f"WEAVE_RUNTIME_DIR={lab_kernel.directory(NAME, host) / 'run'}".encode()
    modules = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            argv, environment = ((process / name).read_bytes().split(b"\0") for name in ("cmdline", "environ"))
        except OSError:
            continue
        if variable in environment and b"-m" in argv:
            modules.append(argv[argv.index(b"-m") + 1].decode())
    return sorted(modules)


@pytest.mark.parametrize("transport", PASSWORDS)
def test_a_rolling_upgrade_loses_nothing(lab: Lab, old_weave: str, tmp_path: Path, transport: str) -> None:
    env = ("env", f"WEAVE_PASSWORD={PASSWORDS[transport]}") if PASSWORDS[transport] else ()
    options = ("--docker-api=", "--resolv-conf=/dev/null", *(("--no-fastdp",) if transport == "sleeve" else ()))
    launch = (*env, old_weave, "launch", *options)
    run(lab, "A", *launch, "--name", peer_name(NAME, "A"), "--record", str(tmp_path / "recording"))
    run(lab, "B", *launch, "--name", peer_name(NAME, "B"), lab.address("A", "B"))
    run(lab, "A", old_weave, "attach", str(lab.namespace("A", "a").path))
    address = run(lab, "B", old_weave, "attach", str(lab.namespace("B", "b").path))
    run(lab, "B", old_weave, "dns-add", str(lab.namespace("B", "b").path), "-h", "b.weave.local")
    wait_for_transport(lab, transport)
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", address).returncode == 0)
    recording = Recording((tmp_path / "recording").read_bytes())
    assert {AttachRequested, OpsDone} <= {type(entry.told.event) for entry in recording.entries()}

    run(lab, "A", "nft", "add", "table", "inet", "weave-notrack")
    pings = Pings(str(lab.namespace("A", "a").path), address)
    pings.begin()
    try:
        for host in "BA":
            assert f" -> {VERSION}" in run(lab, host, *env, "weave", "upgrade", "--force")
            wait_for_transport(lab, transport)
            assert run(lab, "A", "weave", "dns-lookup", "b") == address
    finally:
        pings.end()
    assert pings.sent > 100
    assert pings.lost == 0
    eventually(lambda: "weave-notrack" not in run(lab, "A", "nft", "list", "tables"))
    for host in "AB":
        expected = ["adapters.agent", "adapters.dns_server", "datapath.sleeve"]
        eventually(lambda host=host, expected=expected: helper_modules(host) == expected, "no old process remains")
