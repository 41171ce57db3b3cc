"""The command `weave upgrade`: replaces the running agent by the installed version, without losing a packet.

The hosts of a network can be upgraded in any order, one after the other, because neighbouring versions understand each
other. On one host, the command checks that the new version accepts the options of the old one and starts it. The new
agent ends the old one, while the kernel goes on forwarding, and takes its place. The command then waits until the
connections are back.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from adapters.command.common import ask_or_fail
from adapters.command.launch import container, daemon, systemd
from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import Settings
from adapters.shared.password import from_pipe, stretched
from core.config import Config
from core.types import PeerName
from core.version import VERSION

BACK_TIMEOUT_S = 60.0
"""Neighbours call again within some ten seconds; some may be gone for good."""
POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class Running:
    """The agent's state that an upgrade compares."""

    version: str
    has_password: bool
    established: int
    """Connections that carry frames."""
    others: dict[str, str]
    """Version of each other peer that can be reached, by how people call it."""
    pending: int = 0
    """Connections that do not carry frames yet."""

    def is_back(self, before: Running) -> bool:
        """Say whether this agent is connected as well as the one before.

        In a large network, direct paths and links of older versions need not return. There, enough links will do.
        """
        defaults = Config(PeerName(""), "")
        is_large = len(self.others) >= defaults.full_mesh_max
        has_enough = is_large and self.established >= defaults.circles and self.pending <= before.pending
        return has_enough or self.established >= before.established


def upgrade(runtime: Path, words: Sequence[str], password: int | None, check: Callable[[list[str]], Settings]) -> int:
    """Replace the agent by the version that is installed; return the exit status. Raises: Failure.

    `words` may hold `--force`: also when both versions are the same. `password` is a pipe as in `daemon.launch`;
    `check` reads the options of an agent; it raises Failure when the version that is installed does not take them.
    """
    pid = agent_process.running_pid(runtime)
    if pid is None:
        raise Failure(
            "weave is not running here, so there is nothing to replace; start what is installed by 'weave launch'"
        )
    if container.find(runtime) is not None:
        text = "the agent runs in a container: load the new image with 'docker load', then run 'weave stop' and"
        raise Failure(f"{text} 'weave launch --container' with its options; the kernel goes on forwarding meanwhile")
    # Systemd would lose sight of a new agent that it has not started.
    is_units = daemon.is_started_by_systemd(pid)
    before = ask_running()
    if before.version == VERSION and "--force" not in words:
        print(f"this host runs {VERSION} already, the version that is installed")
        print(_next(before.others, VERSION), end="")
        return 0
    if before.has_password and password is None and not is_units:
        raise Failure(
            "this network has a password: give it as to 'weave launch', in WEAVE_PASSWORD or by --password, "
            "or its token by --join"
        )
    options = agent_process.last_options(runtime)
    settings = check(options)
    _say(f"starting {VERSION}, which takes the place of {before.version}; the kernel goes on forwarding ...")
    try:
        if is_units:
            systemd.restart(pid)
        elif systemd.DECLINED not in options and systemd.is_installed(os.environ):
            _move_to_unit(pid, options, settings, password)
        else:
            daemon.launch(runtime, options, password, replaces=pid)
    except (agent_process.LaunchError, OSError) as error:
        if agent_process.running_pid(runtime) == pid:
            raise Failure(f"{VERSION} did not start: {error}\n{before.version} goes on running.") from error
        again = "systemctl restart weave" if is_units else " ".join(["weave launch", *options])
        text = f"{VERSION} did not start: {error}\nContainers go on talking as they did."
        raise Failure(f"{text} Put {before.version} back, then: {again}") from error
    after = until_back(before)
    back = f"{after.established} of {before.established} connections are back"
    print(f"this host: {before.version} -> {after.version}; {back}")
    if not after.is_back(before):
        raise Failure(f"some hosts have not reconnected within {BACK_TIMEOUT_S:.0f} s; see 'weave status connections'")
    print(_next(after.others, VERSION), end="")
    return 0


def _move_to_unit(pid: int, options: Sequence[str], settings: Settings, password: int | None) -> None:
    """Replace an agent that would not return after a reboot by one of systemd's unit. Raises: LaunchError, OSError."""
    words = Path(f"/proc/{pid}/environ").read_bytes().decode("utf-8", "surrogateescape").split("\0")
    variables = dict(word.partition("=")[::2] for word in words if word)
    key = stretched(from_pipe(password)) if password is not None else None
    said = systemd.describe(settings, options, variables)
    systemd.launch(said._replace(folder=os.readlink(f"/proc/{pid}/cwd")), key)


def until_back(before: Running) -> Running:
    """Wait until the connections are back, for at most `BACK_TIMEOUT_S`. Raises: Failure."""
    deadline = time.monotonic() + BACK_TIMEOUT_S
    while True:
        found = ask_running()
        if found.is_back(before) or time.monotonic() > deadline:
            return found
        time.sleep(POLL_S)


def ask_running() -> Running:
    """Return the state of the agent. Raises: Failure."""
    report: dict[str, Any] = json.loads(ask_or_fail("GET", "/report"))
    router = report["Router"]
    called = {peer["Name"]: f"{peer['Name']}({peer['NickName']})" for peer in router["Peers"]}
    versions = report["Weavenet"].get("Versions", {})
    return Running(
        report["Version"],
        router["Encryption"],
        sum(connection["State"] == "established" for connection in router["Connections"]),
        {called.get(name, name): version for name, version in versions.items() if name != router["Name"]},
        sum(connection["State"] == "pending" for connection in router["Connections"]),
    )


def _next(others: dict[str, str], installed: str) -> str:
    """Return a line for each other host that still has to be upgraded."""
    old = {peer: version for peer, version in sorted(others.items()) if version != installed}
    if not old:
        return f"all {len(others) + 1} hosts that can be reached run {installed}\n"
    lines = [f"next: install {installed} and run 'weave upgrade' on each of these, one after the other:"]
    return "".join(f"{line}\n" for line in [*lines, *(f"  {peer} runs {version}" for peer, version in old.items())])


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)
