"""The two formats in which `weave compose-up` stores a placement. It performs no I/O.

| File            | Key            | Contents                                         |
| `weave.yaml`    | `x-weave`      | `Stored`: the user's choices, equal on all hosts |
| The host's file | `x-weave-host` | `Applied`: what the last run has applied here    |

Hosts with different versions share `weave.yaml`, and a host may be downgraded. A version may therefore only add keys
below these two, and keeps those that it does not know. Any other top-level key in `weave.yaml` is refused.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from adapters.tools.compose.config import Fields
from adapters.tools.compose.project import unescaped
from core.containers.description import Declaration

STORED_KEY, APPLIED_KEY = "x-weave", "x-weave-host"
PEER_NAME = "(?:[0-9a-f]{2}:){5}[0-9a-f]{2}"
BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
Placement = Mapping[str, list[str]]
"""The hosts of each service, sorted."""
Peers = Mapping[str, str]
"""The peer name that each nickname meant when a file was written, as far as it is known."""
Positions = Mapping[str, Mapping[str, int]]
"""By network and service, which of this host's addresses the service prefers (`core.networks.addresses`)."""


@dataclass(frozen=True, slots=True)
class Stored:
    """The choices in `weave.yaml`."""

    project: str = ""
    placement: Sequence[str] = ()
    """The command's arguments."""
    separate_volumes: Sequence[str] = ()
    """The shared volumes of which each host may have its own."""
    default_files: bool = False
    """The user had no `COMPOSE_FILE`, so each run looks for the files again."""
    peers: Peers = field(default_factory=dict)
    unknown: Fields = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class DataRecord:
    """Where the data of a service was placed. It outlives the service, which may return under another name."""

    hosts: Sequence[str]
    storage: Sequence[str]
    """Its volumes and paths, as `Storage.identity` gives them."""
    overruled: Sequence[str] = ()
    """The other hosts that had a container of the service when this placement was accepted."""
    former_names: Sequence[str] = ()
    """The services whose storage it has taken over, while their containers may still exist here."""
    separate: Sequence[str] | None = None
    """What it shares with services of other hosts, as `Overlap.entry` gives it; None if the file does not say."""


@dataclass(frozen=True, slots=True)
class Applied:
    """What the last run has applied on this host."""

    host: str
    """This host's nickname at that time."""
    placement: Placement
    positions: Positions
    data: Mapping[str, DataRecord] = field(default_factory=dict)
    """By service, for those that have data."""
    directory: str = ""
    """The project's real directory; empty if it is unknown."""
    peers: Peers = field(default_factory=dict)
    unknown: Fields = field(default_factory=dict)
    is_data_unknown: bool = False
    """The file does not say which services have data, so one without a record may have some."""

    @property
    def here(self) -> list[str]:
        """The services of this host."""
        return [name for name, hosts in self.placement.items() if self.host in hosts]

    @property
    def hosts_with_data(self) -> list[str]:
        """The hosts that the records of data mention."""
        return [host for record in self.data.values() for host in (*record.hosts, *record.overruled)]


@dataclass(frozen=True, slots=True)
class Contents:
    """All that the two files hold."""

    stored: Stored
    applied: Applied
    networks: Fields
    """The overrides in `weave.yaml`."""
    services: Fields
    """The overrides in the host's file."""
    declaration: Declaration | None = None
    """The first line of the host's file. The version of the Compose file stays as it is until `RecordVersion`."""


def parse_stored(fields: Fields, typed: Fields) -> Stored:
    """Parse `x-weave`, which `typed` repeats with YAML's own types. Raises: ValueError."""
    return Stored(
        project=str(fields.get("project") or ""),
        placement=_strings(fields.get("placement", [])),
        separate_volumes=_strings(fields.get("separate_volumes", [])),
        default_files=_boolean(fields.get("default_files")),
        peers=_peers(fields.get("peers") or {}),
        unknown=_unknown(typed, stored_fields(Stored())),
    )


def stored_fields(stored: Stored) -> Fields:
    """Return the value of `x-weave`."""
    return {
        "project": stored.project,
        "placement": list(stored.placement),
        "separate_volumes": list(stored.separate_volumes),
        "default_files": stored.default_files,
        "peers": dict(stored.peers),
        **stored.unknown,
    }


def parse_applied(fields: Fields, typed: Fields) -> Applied:
    """Parse `x-weave-host`, as for `parse_stored`. Raises: AttributeError, KeyError, TypeError, ValueError."""
    records = fields.get("data")
    return Applied(
        host=str(fields["host"]),
        placement={name: _strings(hosts) for name, hosts in fields["placement"].items()},
        positions={
            network: {name: int(position) for name, position in positions.items()}
            for network, positions in fields["positions"].items()
        },
        data={} if records is None else {name: _parse_record(record) for name, record in records.items()},
        is_data_unknown=records is None,
        directory=unescaped(str(fields.get("directory") or "")),
        peers=_peers(fields.get("peers") or {}),
        unknown=_unknown(typed, applied_fields(Applied("", {}, {}, {}))),
    )


def applied_fields(applied: Applied) -> Fields:
    """Return the value of `x-weave-host`."""
    fields: dict[str, object] = {"host": applied.host, "placement": applied.placement, "positions": applied.positions}
    if not applied.is_data_unknown:
        fields["data"] = {name: _record_fields(record) for name, record in applied.data.items()}
    return {**fields, "directory": _escaped(applied.directory), "peers": dict(applied.peers), **applied.unknown}


def _parse_record(fields: Fields) -> DataRecord:
    lists = (_strings(fields.get(key, [])) for key in ("hosts", "storage", "overruled", "former_names"))
    hosts, storage, overruled, former_names = ([unescaped(text) for text in texts] for texts in lists)
    separate = [unescaped(text) for text in _strings(fields["separate"])] if "separate" in fields else None
    return DataRecord(hosts, storage, overruled, former_names, separate)


def _record_fields(record: DataRecord) -> Fields:
    lists = {
        "hosts": record.hosts,
        "storage": record.storage,
        "overruled": record.overruled,
        "former_names": record.former_names,
    }
    known = {key: texts for key, texts in lists.items() if texts}
    if record.separate is not None:
        known["separate"] = record.separate
    return {key: [_escaped(text) for text in texts] for key, texts in known.items()}


def _escaped(text: str) -> str:
    """Compose expands variables in extension fields too."""
    return text.replace("$", "$$")


def _peers(value: object) -> Peers:
    if not isinstance(value, dict):
        raise ValueError
    peers = dict(zip(_strings(list(value)), _strings(list(value.values())), strict=True))
    if not all(re.fullmatch(PEER_NAME, peer.lower()) for peer in peers.values()):
        raise ValueError
    return {nickname: peer.lower() for nickname, peer in peers.items()}


def _boolean(value: object) -> bool:
    text = str(value or False).lower()
    if text not in BOOLEANS:
        raise ValueError
    return BOOLEANS[text]


def _strings(value: object) -> list[str]:
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise ValueError
    return value


def _unknown(fields: Fields, known: Fields) -> Fields:
    return {key: value for key, value in fields.items() if key not in known}
