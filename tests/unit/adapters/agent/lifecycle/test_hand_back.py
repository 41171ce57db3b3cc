"""Tests that the agent returns its free addresses to other hosts only if the init system reports a shutdown."""

import asyncio
from pathlib import Path

import pytest

from adapters.agent.lifecycle.hand_back import hand_back_at_shutdown
from core.effects import Ok, Refusal
from core.events import Command, HandBack


def stop(reply: Ok | Refusal) -> tuple[list[Command], list[str]]:
    commands, log = list[Command](), list[str]()

    async def command(request: Command) -> Ok | Refusal:
        commands.append(request)
        return reply

    asyncio.run(hand_back_at_shutdown(command, lambda level, text: log.append(f"{level} {text}")))
    return commands, log


def install(directory: Path, program: str, output: str) -> None:
    (directory / program).write_text(f"#!/bin/sh\necho {output}\nexit 1\n")
    (directory / program).chmod(0o755)


@pytest.mark.parametrize(
    ("program", "output", "is_shutdown"),
    [
        ("systemctl", "stopping", True),
        ("systemctl", "running", False),
        ("systemctl", "degraded", False),
        ("systemctl", "offline", False),
        ("runlevel", "2 0", True),
        ("runlevel", "2 6", True),
        ("runlevel", "6 2", False),
        ("runlevel", "unknown", False),
        ("no-init-system", "stopping", False),
    ],
)
def test_addresses_are_handed_back_only_if_the_init_system_reports_a_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, output: str, is_shutdown: bool
) -> None:
    install(tmp_path, program, output)
    monkeypatch.setenv("PATH", str(tmp_path))
    expected = ([HandBack()], ["INFO the machine is shutting down: done"]) if is_shutdown else ([], [])
    assert stop(Ok("done")) == expected


def test_a_failed_hand_back_is_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(tmp_path, "systemctl", "stopping")
    monkeypatch.setenv("PATH", str(tmp_path))
    _, (line,) = stop(Refusal("no other host is reachable"))
    assert line.startswith("WARN ")
    assert "no other host is reachable" in line
