"""Tracks the targets that each host has for certain, from its launches and from the commands that it was given."""

from collections.abc import Collection

from core.events import Connect, Forget
from sim.world.host import Host


class ExpectedTargets:
    """Addresses without ports, by host. One is removed when that is requested, and added once that is acknowledged."""

    def __init__(self) -> None:
        self._current: dict[int, tuple[str, ...]] = {}
        self._in_backup: dict[int, tuple[str, ...]] = {}

    def of(self, host: Host) -> tuple[str, ...]:
        """Return the targets of a host; before its first start, those of its launch."""
        return self._current.get(host.index, _without_ports(host.config.targets))

    def started(self, host: Host) -> None:
        """Record a start. The launch's targets apply, unless the host resumes from a journal."""
        has_journal = bool(host.disk.synced.incarnations(host.config.peer))
        is_resumed = host.config.resume and has_journal
        self._current[host.index] = self.of(host) if is_resumed else _without_ports(host.config.targets)

    def requested(self, host: Host, command: Connect | Forget) -> tuple[str, ...]:
        """Record a command, and return the targets that it removes."""
        named, before = _without_ports(command.peers), self.of(host)
        if isinstance(command, Forget):
            removed = tuple(target for target in before if target in named)
        else:
            removed = tuple(target for target in before if command.replace and target not in named)
        self._current[host.index] = tuple(target for target in before if target not in removed)
        return removed

    def connected(self, host: Host, command: Connect) -> None:
        """Record that `weave connect` has succeeded."""
        self._current[host.index] = _without_ports((*self.of(host), *command.peers))

    def backed_up(self, host: Host) -> None:
        """Record a backup of a host's disk."""
        self._in_backup[host.index] = self.of(host)

    def restored(self, host: Host) -> None:
        """Record that the last backup was restored."""
        self._current[host.index] = self._in_backup.get(host.index, ())


def _without_ports(targets: Collection[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(target.partition(":")[0] for target in targets))
