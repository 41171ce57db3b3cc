"""Decides which placement `weave compose-up` applies, so that a user types a placement only once.

Each host publishes the arguments that it has applied, with a serial. Other arguments than the newest get the highest
serial plus one. The first row that matches a command applies:

| The command has                                | It applies                   | Its serial is                      |
| Arguments                                      | Those                        | That of the newest, or one more    |
| A `weave.yaml` that differs from the last run  | That file                    | That of the newest                 |
| A newer placement, and no `Obstacle`           | That one, unless it is risky | That one's                         |
| Anything else                                  | The stored placement         | The highest of the same arguments  |

The serial guards no data. A followed placement passes the same checks as a typed one, and never gets `--force`.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from core.compose.claims import GENERATION_MAX
from core.facts.compose_records import ProjectRecord

SERIAL_MAX = GENERATION_MAX
Words = Sequence[str]


class Obstacle(Enum):
    """Why a command without arguments does not follow a newer placement. The first that holds is reported."""

    DISCONNECTED = "no connected host has applied it"
    NOT_NAMED = "it does not name this host"
    RENAMED = "one of its hosts has been renamed since"
    CONCURRENT = "another one is equally new"
    FORCED = "--force applies only to a placement that is typed or stored"
    OTHER_DIRECTORY = "the project was placed with a weave.yaml that this directory lacks"


@dataclass(frozen=True, slots=True)
class Newer:
    """A placement that is newer than this host's."""

    words: tuple[str, ...]
    serial: int
    host: str
    """The nickname of a host that has applied it; a connected one if there is any."""
    obstacle: Obstacle | None


@dataclass(frozen=True, slots=True)
class PlacementOrder:
    """The placements of one project name, as one host knows them."""

    me: str
    stored: Words
    """The placement in `weave.yaml`."""
    last_run: Words
    """The arguments that this host has last applied."""
    serial: int
    """That of `last_run`."""
    records: Mapping[str, ProjectRecord]
    """Those of the other hosts by peer name, including hosts that have departed."""
    members: Mapping[str, str]
    """Today's nickname of each peer name."""
    connected: Collection[str]
    """Peer names."""

    def serial_of_typed(self, words: Words) -> int:
        """Return the serial of a command's arguments."""
        known = [(it.serial, it.words) for it in self._related(words).values()]
        known += [(self.serial, tuple(self.last_run))] if self.last_run else []
        highest = max((serial for serial, _ in known), default=0)
        newest = [other for serial, other in known if serial == highest]
        is_repeated = bool(newest) and all(are_same(words, other) for other in newest)
        return highest if is_repeated else min(highest + 1, SERIAL_MAX)

    def serial_of_stored(self) -> int:
        """Return the serial of the placement in `weave.yaml`."""
        records = self._related(self.stored).values()
        counted = (it for it in records if self._has_changed_file() or are_same(it.words, self.stored))
        return max((self.serial, *(it.serial for it in counted)))

    def newer(self, *, is_forced: bool) -> list[Newer]:
        """Return the newest placements of other members that differ from the stored one. None may be an older one."""
        if self._has_changed_file():
            return []
        related = {peer: it for peer, it in self._related(self.stored).items() if peer in self.members}
        highest = max((it.serial for it in related.values()), default=0)
        if highest <= self.serial and (self.stored or self.last_run):
            return []
        writers: dict[tuple[str, ...], str] = {}
        for peer in sorted(related, key=lambda peer: (peer not in self.connected, peer)):
            if related[peer].serial == highest:
                writers.setdefault(_canonical(related[peer].words), peer)
        newer = []
        for peer in (peer for peer in writers.values() if not are_same(related[peer].words, self.stored)):
            obstacle = self._obstacle(peer, has_rival=len(writers) > 1, is_forced=is_forced)
            newer.append(Newer(related[peer].words, highest, self.members[peer], obstacle))
        return newer

    def _obstacle(self, writer: str, *, has_rival: bool, is_forced: bool) -> Obstacle | None:
        named = hosts_in(self.records[writer].words)
        holds = {
            Obstacle.DISCONNECTED: writer not in self.connected,
            Obstacle.NOT_NAMED: self.me not in named,
            Obstacle.RENAMED: any(name in named for name in self._former_nicknames()),
            Obstacle.CONCURRENT: has_rival,
            Obstacle.FORCED: is_forced,
            Obstacle.OTHER_DIRECTORY: bool(self.last_run) and not self.stored,
        }
        return next((obstacle for obstacle in Obstacle if holds[obstacle]), None)

    def _former_nicknames(self) -> list[str]:
        """Return those under which a member has applied a placement. Another machine may have taken one since."""
        return [it.host for peer, it in self.records.items() if self.members.get(peer, it.host) != it.host]

    def _has_changed_file(self) -> bool:
        """A `weave.yaml` that has changed since the last run, as by `git pull`, applies here, and only here."""
        return bool(self.last_run and self.stored) and not are_same(self.last_run, self.stored)

    def _related(self, words: Words) -> dict[str, ProjectRecord]:
        """Return the records of this project. One whose placement shares no host with it only has the same name."""
        hosts = {self.me, *hosts_in(words), *hosts_in(self.last_run)}
        for record in self.records.values():
            if self.me in hosts_in(record.words):
                hosts.update(hosts_in(record.words))
        return {peer: it for peer, it in self.records.items() if not hosts.isdisjoint(hosts_in(it.words))}


def hosts_in(words: Iterable[str]) -> list[str]:
    """Return the hosts that the arguments name, in their order."""
    return list(dict.fromkeys(word.partition("=")[0] for word in words))


def are_same(one: Words, other: Words) -> bool:
    """Return whether two lists of arguments differ at most in their order."""
    return _canonical(one) == _canonical(other)


def _canonical(words: Words) -> tuple[str, ...]:
    parts = (word.partition("=") for word in words)
    return tuple(sorted(host + sign + ",".join(sorted(services.split(","))) for host, sign, services in parts))
