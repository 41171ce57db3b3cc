"""Tests that weavenet's processes never import Python modules from the current working directory."""

import os
import select
from pathlib import Path

import pytest

from adapters.agent.children.handover import NAMES, ChildProcess, PersistentProcess, module_command
from adapters.command.launch.daemon import launch
from adapters.shared.agent_process import LaunchError
from adapters.shared.options.dns import ServerOptions
from datapath.sleeve.process import Sleeve
from tests.support.timeouts import UNIT_TIMEOUT_S

ROOT = Path(__file__).parents[4]
NO_DEVICE = "longer-than-any-interface-name"


@pytest.fixture
def marker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to a directory with modules that shadow ours; return the file that they create when imported."""
    marker_file = tmp_path / "imported"
    for name in ("adapters", "core", "crdt", "datapath"):
        (tmp_path / f"{name}.py").write_text(f"open({str(marker_file)!r}, 'w').close()\n")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.chdir(tmp_path)
    return marker_file


def test_agent_does_not_import_from_the_working_directory(tmp_path: Path, marker: Path) -> None:
    with pytest.raises(LaunchError, match="no-such-option"):
        launch(tmp_path / "run", ["--no-such-option"])
    assert not marker.exists()


def test_dns_server_does_not_import_from_the_working_directory(
    tmp_path: Path, marker: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONPATH")
    command = module_command("adapters.dns_server", ServerOptions(host="127.0.0.1", port=0).to_text())
    process = PersistentProcess(NAMES, command, tmp_path, alone_s=1.0)
    with process.connect({}) as connection:
        assert select.select([connection], [], [], UNIT_TIMEOUT_S)[0]
        assert connection.recv(1), "it reports its status"
    process.end()
    assert not marker.exists()


def test_sleeve_process_does_not_import_from_the_working_directory(tmp_path: Path, marker: Path) -> None:
    sleeve = Sleeve(ChildProcess(module_command("datapath.sleeve")), tmp_path)
    sleeve.start(NO_DEVICE, 0, "127.0.0.1")
    pid = sleeve.pid
    assert pid is not None
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    sleeve.close_worker()
    assert not marker.exists()
