"""`weave reset` must not remove the devices of a running Weave Net router, which have the same names as ours."""

import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command import lifecycle
from adapters.command.cli import main
from adapters.command.launch import running_agent


@pytest.fixture
def resets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """Records each time the command hands over to the agent's program, which would remove the devices."""
    calls: list[tuple[str, ...]] = []
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv("WEAVE_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(lifecycle, "exec_program", lambda _module, args: calls.append(args))
    return calls


@pytest.fixture
def router(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A socket on the peer port, and an existing device in place of Weave Net's veth."""
    monkeypatch.setattr(running_agent, "WEAVE_NET_DEVICE", "lo")
    with socket.create_server(("", 0)) as listener:
        monkeypatch.setenv("WEAVE_PORT", str(listener.getsockname()[1]))
        yield listener


@pytest.mark.usefixtures("router")
@pytest.mark.parametrize("args", [["reset"], ["reset", "--force"]])
def test_reset_is_refused_while_weave_net_is_running(
    resets: list[tuple[str, ...]], capfd: pytest.CaptureFixture[str], args: list[str]
) -> None:
    assert (main(args), resets) == (1, [])
    error = capfd.readouterr().err
    assert error.startswith("Weave Net is running on this host")
    assert "'weave import'" in error


def test_reset_cleans_up_after_a_stopped_weave_net(resets: list[tuple[str, ...]], router: socket.socket) -> None:
    router.close()
    assert (main(["reset"]), resets) == (0, [("reset",)])


@pytest.mark.usefixtures("router")
def test_another_program_on_the_peer_port_does_not_prevent_a_reset(
    resets: list[tuple[str, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(running_agent, "WEAVE_NET_DEVICE", "no-such-device")
    assert (main(["reset"]), resets) == (0, [("reset",)])
