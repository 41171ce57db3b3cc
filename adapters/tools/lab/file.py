"""Parses and validates the TOML files of `weave lab`, which runs a multi-host test network on one machine.

A file lists the hosts, the links between them, and their containers:

    [lab]
    name = "line"                 # prefix of everything the lab creates
    launch = ["--no-dns"]         # `weave launch` options for every host
    names = true                  # register containers in DNS: a1 becomes a1.weave.local
    docker = true                 # give each host its own Docker daemon

    [[host]]
    name = "A"
    launch = ["--log-level", "debug"]   # additional options, or false to start no agent
    peers = ["B"]                 # hosts to dial; defaults to every linked host
    setup = ["sysctl -qw net.ipv4.ip_forward=1"]    # commands to run before any agent starts: routes, NAT, rules

    [[link]]
    a = "A"
    b = "B"
    delay = "10ms"                # applied in each direction, as are rate and loss

    [[container]]
    host = "A"
    name = "a1"
    attach = true                 # run `weave attach` when the lab starts
    addresses = ["net:default"]
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import combinations
from pathlib import Path

from adapters.shared.bounded_toml import parse_toml
from adapters.shared.input_files import FileError, read_text
from core.formats.parse_errors import parse_error_text

# An interface name has 15 bytes, and a link's end is called `to-<host>`.
HOST_PATTERN = re.compile(r"[A-Za-z0-9]{1,12}")
HOST_NAME = "1 to 12 letters and digits"
# Host names contain no hyphens, so that `wnlab-<lab>-<host>.<container>` can be parsed unambiguously.
LAB_PATTERN = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,22}[A-Za-z0-9])?")
LAB_NAME = "letters, digits and inner hyphens, at most 24"
CONTAINER_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,31}")
# The commonly used subset of tc(8) units.
DELAY_PATTERN = re.compile(r"\d+(\.\d+)?(us|ms|s)")
RATE_PATTERN = re.compile(r"(\d+(?:\.\d+)?)(kbit|mbit|gbit)")
LOSS_PATTERN = re.compile(r"\d{1,2}(\.\d+)?%|100%")
# One machine can run a few dozen agents at most, so values beyond these limits are mistakes.
SIZE_MAX = 1024 * 1024
"""Bytes of a file."""
HOSTS_MAX = 256
LINKS_MAX = 4096
CONTAINERS_MAX = 4096


class LabError(Exception):
    """A lab cannot be read, created or found. The message explains what happened and what to do."""


@dataclass(frozen=True, slots=True)
class Host:
    """A network namespace that acts as a host."""

    name: str
    """As written in the file, with its case preserved."""
    launch: tuple[str, ...] | None
    """Options of `weave launch`, the lab's first; None starts no agent."""
    peers: tuple[str, ...]
    """Hosts to dial, each of them linked."""
    setup: tuple[str, ...] = ()
    """Shell commands that run on the host, in order, after all links have been created."""


@dataclass(frozen=True, slots=True)
class Link:
    """A veth pair between two hosts."""

    a: str
    """One end."""
    b: str
    """The other end."""
    delay: str | None = None
    """The one-way delay in each direction, in tc's notation, such as `10ms`."""
    rate: str | None = None
    """Such as `100mbit`, in each direction."""
    loss: str | None = None
    """Such as `1%`, in each direction."""

    def joins(self, one: str, other: str) -> bool:
        """Return whether this link connects the two hosts, in either order."""
        return {self.a, self.b} == {one, other}


@dataclass(frozen=True, slots=True)
class Container:
    """A network namespace that acts as a container."""

    host: str
    """Where it runs."""
    name: str
    """Unique on its host."""
    addresses: tuple[str, ...] = ()
    """Arguments of `weave attach`, such as `10.2.1.1/24` or `net:default`; empty for the default subnet."""
    attach: bool = False
    """Attach it when the lab comes up."""


@dataclass(frozen=True, slots=True)
class LabFile:
    """A whole lab, every reference checked."""

    name: str
    """The lab's name, which is part of every namespace name."""
    hosts: tuple[Host, ...]
    """In the file's order."""
    links: tuple[Link, ...]
    """In the file's order, which decides their addresses."""
    containers: tuple[Container, ...]
    """In the file's order."""
    names: bool = False
    """Containers find each other by name, and each host is exposed."""
    docker: bool = False
    """Each host runs its own Docker daemon."""

    def host(self, name: str) -> Host:
        """Return the host with this name. Raises: LabError, which lists the existing hosts."""
        for host in self.hosts:
            if host.name == name:
                return host
        raise LabError(f"lab {self.name} has no host {name}; its hosts are {', '.join(h.name for h in self.hosts)}")


def load(path: Path) -> tuple[LabFile, str]:
    """Read a lab file; return it and its text. Raises: LabError."""
    try:
        text = read_text(path, SIZE_MAX)
    except FileError as error:
        raise LabError(f"lab file: {error}") from error
    try:
        return parse(text), text
    except LabError as error:
        raise LabError(f"{path}: {error}") from error


def fully_linked(hosts: Sequence[str]) -> tuple[LabFile, str]:
    """Return a lab named `default` with a link between every two hosts, and its text. Raises: LabError."""
    text = '[lab]\nname = "default"\n'
    for host in hosts:
        if not HOST_PATTERN.fullmatch(host):
            raise LabError(f"{host!r} is not a valid host name; it must be {HOST_NAME}")
        text += f'[[host]]\nname = "{host}"\n'
    text += "".join(f'[[link]]\na = "{a}"\nb = "{b}"\n' for a, b in combinations(hosts, 2))
    return parse(text), text


def renamed(lab: LabFile, name: str) -> LabFile:
    """Return a lab under another name. Raises: LabError."""
    return replace(lab, name=_text({"name": name}, "--lab", "name", LAB_PATTERN, LAB_NAME))


def parse(text: str) -> LabFile:
    """Parse TOML into a lab in which every reference resolves.

    Raises: LabError, which gives the location of the mistake and the allowed values.
    """
    try:
        document = parse_toml(text)
    except (ValueError, RecursionError) as error:
        raise LabError(f"not valid TOML: {parse_error_text(error)}") from error
    _check_keys(document, "the file", ("lab", "host", "link", "container"))
    head = document.get("lab", {})
    if not isinstance(head, dict):
        raise LabError("[lab] must be a table")
    _check_keys(head, "[lab]", ("name", "launch", "names", "docker"))
    name = _text(head, "[lab]", "name", LAB_PATTERN, LAB_NAME)
    common = _launch(head, "[lab]") or ()
    links = tuple(_link(row, f"[[link]] {n}") for n, row in enumerate(_rows(document, "link", LINKS_MAX), start=1))
    rows = _rows(document, "host", HOSTS_MAX)
    hosts = tuple(_host(row, f"[[host]] {n}", common, links) for n, row in enumerate(rows, start=1))
    containers = tuple(
        _container(row, f"[[container]] {n}")
        for n, row in enumerate(_rows(document, "container", CONTAINERS_MAX), start=1)
    )
    lab = LabFile(name, hosts, links, containers, _flag(head, "[lab]", "names"), _flag(head, "[lab]", "docker"))
    _check(lab)
    return lab


def _check(lab: LabFile) -> None:
    if not lab.hosts:
        raise LabError("a lab needs at least one [[host]] with a name")
    _check_unique([host.name for host in lab.hosts], "host")
    _check_unique([" – ".join(sorted((link.a, link.b))) for link in lab.links], "link")
    _check_unique([f"{container.host}.{container.name}" for container in lab.containers], "container")
    for link in lab.links:
        lab.host(link.a)
        lab.host(link.b)
        if link.a == link.b:
            raise LabError(f"host {link.a} is linked to itself; a link joins two hosts")
    for host in lab.hosts:
        for peer in host.peers:
            lab.host(peer)
            if not any(link.joins(host.name, peer) for link in lab.links):
                raise LabError(f"host {host.name} lists peer {peer}, but no [[link]] joins them; add one")
    for container in lab.containers:
        if lab.host(container.host).launch is None and container.attach:
            raise LabError(
                f"container {container.name} is to be attached, but host {container.host} has launch = false; "
                "drop one of the two"
            )


def _check_unique(names: list[str], what: str) -> None:
    for index, name in enumerate(names):
        if name in names[:index]:
            raise LabError(f"{what} {name} is defined twice; names must be unique")


def _host(row: dict[str, object], where: str, common: tuple[str, ...], links: tuple[Link, ...]) -> Host:
    _check_keys(row, where, ("name", "launch", "peers", "setup"))
    name = _text(row, where, "name", HOST_PATTERN, HOST_NAME)
    own = _launch(row, where)
    peers = _strings(row, where, "peers")
    if "peers" not in row:
        peers = tuple(link.b if link.a == name else link.a for link in links if name in (link.a, link.b))
    return Host(name, None if own is None else common + own, peers, _strings(row, where, "setup"))


def _link(row: dict[str, object], where: str) -> Link:
    _check_keys(row, where, ("a", "b", "delay", "rate", "loss"))
    return Link(
        a=_text(row, where, "a", HOST_PATTERN, "a host's name"),
        b=_text(row, where, "b", HOST_PATTERN, "a host's name"),
        delay=_quantity(row, where, "delay", DELAY_PATTERN, '"10ms"'),
        rate=_quantity(row, where, "rate", RATE_PATTERN, '"100mbit"'),
        loss=_quantity(row, where, "loss", LOSS_PATTERN, '"1%"'),
    )


def _container(row: dict[str, object], where: str) -> Container:
    _check_keys(row, where, ("host", "name", "addresses", "attach"))
    return Container(
        host=_text(row, where, "host", HOST_PATTERN, "a host's name"),
        name=_text(row, where, "name", CONTAINER_PATTERN, "letters, digits, hyphens, at most 32"),
        addresses=_strings(row, where, "addresses"),
        attach=_flag(row, where, "attach"),
    )


def _flag(row: dict[str, object], where: str, key: str) -> bool:
    value = row.get(key, False)
    if not isinstance(value, bool):
        raise LabError(f"{where}: {key} is {value!r}; it must be true or false")
    return value


def _rows(document: dict[str, object], key: str, count_max: int) -> list[dict[str, object]]:
    rows = document.get(key, [])
    if not isinstance(rows, list) or not all(isinstance(row, dict) for row in rows):
        raise LabError(f"{key} must be written as [[{key}]] tables")
    if len(rows) > count_max:
        raise LabError(f"{len(rows)} [[{key}]] tables; the limit is {count_max}")
    return rows


def _check_keys(row: dict[str, object], where: str, allowed: tuple[str, ...]) -> None:
    for key in row:
        if key not in allowed:
            raise LabError(f"{where}: unknown key {key}; valid keys are {', '.join(allowed)}")


def _text(row: dict[str, object], where: str, key: str, pattern: re.Pattern[str], rule: str) -> str:
    value = row.get(key)
    if not isinstance(value, str) or not pattern.fullmatch(value):
        raise LabError(f"{where}: {key} is {value!r}; it must be {rule}")
    return value


def _quantity(row: dict[str, object], where: str, key: str, pattern: re.Pattern[str], example: str) -> str | None:
    return None if key not in row else _text(row, where, key, pattern, f"a string such as {example}")


def _strings(row: dict[str, object], where: str, key: str) -> tuple[str, ...]:
    value = row.get(key, [])
    if not isinstance(value, list) or not all(isinstance(arg, str) and arg for arg in value):
        raise LabError(f"{where}: {key} is {value!r}; it must be a list of strings")
    return tuple(value)


def _launch(row: dict[str, object], where: str) -> tuple[str, ...] | None:
    if row.get("launch") is False:
        return None
    return _strings(row, where, "launch")
