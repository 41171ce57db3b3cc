"""Starts today's agent on the files of a sample, inside the test's process and without privileges.

It takes the steps of `adapters/agent/main.py`: the launch decision, the journal, the host's keys, and the replica. The
other hosts are down, and the clock continues from the time of the sample. There is no kernel and no Docker, so the
containers keep their records. A step that the agent gains between these belongs here too.
"""

import functools
import random
import sys
from collections import deque
from collections.abc import Iterable
from pathlib import Path

import pytest

from adapters.agent.lifecycle import startup
from adapters.agent.mesh.network_lock import load_identity
from adapters.agent.runtimes.docker.declaration_files import DeclarationFiles
from adapters.agent.storage.journal import Journal
from adapters.shared import password
from adapters.shared.journal_query import JOURNAL_FILE
from core.containers.description import Sighting
from core.defaults import COMPOSE_DIRECTORY
from core.effects import Answer, Dial, Ok, Persist, SetTimer
from core.events import Command, CommandReceived, DialFailed, Event, Persisted, ProjectsDeclared, Started, TimerFired
from core.replica import Replica
from core.types import Instant, RequestId

FIXED_PATHS = ("/etc/weave", "/etc/default/weave", "/var/lib/weave", "/var/run/weave", "/run/weave")
REBOOT_S = 60

stretched = functools.cache(password.stretched)


def change_root(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Move the product's fixed paths below `root`, in whichever modules they are."""
    for module, name, path in _path_constants():
        monkeypatch.setattr(module, name, type(path)(f"{root}{path}"))
    # The launch decision would run `nft`, and see this machine's firewall.
    monkeypatch.setenv("PATH", "")
    monkeypatch.chdir(root)


def decide_start(root: Path, monkeypatch: pytest.MonkeyPatch) -> startup.Start:
    """Return how systemd's unit starts the agent at boot."""
    file = root / "etc/default/weave"
    lines = file.read_text().splitlines() if file.exists() else []
    defaults = {name: value.strip('"') for name, _, value in (line.partition("=") for line in lines)}
    internal = {}
    if "WEAVE_PASSWORD" in defaults:
        # The command derives the key, and passes it to the agent.
        (root / "derived-key").write_bytes(stretched(defaults["WEAVE_PASSWORD"]))
        internal[password.KEY_FILE_OPTION] = str(root / "derived-key")
    monkeypatch.setattr(startup, "is_unit", lambda _: True)
    monkeypatch.setattr(startup, "protect_process", lambda: None)
    monkeypatch.setattr("socket.gethostname", lambda: root.name)
    start = startup.resolve(defaults.get("WEAVE_ARGS", "").split(), internal, {}, is_awaited=False)
    assert start.settings.data.is_relative_to(root)
    return start


class RebootedHost:
    """A started replica, whose writes succeed without reaching the disk, and whose connection attempts fail."""

    def __init__(self, root: Path, start: startup.Start, stopped_at_s: int) -> None:
        self.now = Instant(mono_ms=0, wall_ms=(stopped_at_s + REBOOT_S) * 1000)
        self.dialled: list[str] = []
        self.warnings: list[str] = []
        """What the agent would log about damaged files."""
        self._root = root
        self._timers: dict[str, int] = {}
        self._replies: list[object] = []
        settings = start.settings
        journal, recovered = Journal.open(
            settings.data / JOURNAL_FILE,
            settings.config.peer,
            post=lambda *_: None,
            clock=lambda: self.now,
            history_size_max=settings.history_size_max,
        )
        journal.close()
        self.warnings += filter(None, (*journal.recovered_notes, journal.history_error))
        config, _ = load_identity(
            start, has_journal=bool(recovered.streams), log=lambda _, text: self.warnings.append(text)
        )
        self.replica = Replica(config, recovered, random.Random(0))
        self._apply(Started())

    def read_project_files(self, volumes: Iterable[str]) -> None:
        """Pass the files of `weave compose-up` to the replica, together with the volumes that Docker has."""
        declarations = DeclarationFiles(Path(f"{self._root}{COMPOSE_DIRECTORY}")).read()
        self._apply(ProjectsDeclared(declarations, tuple(Sighting(volume, is_present=True) for volume in volumes)))

    def run_for(self, duration_s: int) -> None:
        """Let time pass."""
        end_ms = self.now.mono_ms + duration_s * 1000
        while self._timers and (due_ms := min(self._timers.values())) <= end_ms:
            name = min(self._timers, key=self._timers.__getitem__)
            del self._timers[name]
            elapsed_ms = max(0, due_ms - self.now.mono_ms)
            self.now = Instant(mono_ms=self.now.mono_ms + elapsed_ms, wall_ms=self.now.wall_ms + elapsed_ms)
            self._apply(TimerFired(name))

    def execute(self, command: Command) -> str:
        """Return the response to a command that must succeed at once."""
        self._apply(CommandReceived(RequestId(len(self._replies) + 1), command))
        reply = self._replies[-1]
        assert isinstance(reply, Ok), reply
        return reply.text

    def _apply(self, event: Event) -> None:
        events = deque([event])
        while events:
            for effect in self.replica.apply(events.popleft(), self.now):
                match effect:
                    case Persist():
                        events.append(Persisted(effect.ticket))
                    case Dial():
                        self.dialled.append(effect.target)
                        events.append(DialFailed(effect.target, "no route to host"))
                    case SetTimer(name, None):
                        self._timers.pop(name, None)
                    case SetTimer(name, int(due_ms)):
                        self._timers[name] = due_ms
                    case Answer():
                        self._replies.append(effect.reply)


@functools.cache
def _path_constants() -> list[tuple[object, str, str | Path]]:
    return [
        (module, name, value)
        for module_name, module in list(sys.modules.items())
        if module_name.startswith("adapters.")
        for name, value in vars(module).items()
        if name.isupper() and isinstance(value, str | Path) and str(value).startswith(FIXED_PATHS)
    ]
