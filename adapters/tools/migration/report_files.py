"""Parses the saved status of Weave Net (`weave report`, `weave ps`), to migrate a host to weavenet (`weave import`).

The files come from the user: sizes are limited and every value is checked.
"""

import ipaddress
import json
import re
from dataclasses import dataclass
from pathlib import Path

from adapters.shared.command_line import Failure
from adapters.shared.input_files import FileError, read_json, read_text
from adapters.shared.weave_net.report import MALFORMED, OldReport, parse_report
from adapters.shared.weave_net.router_options import identity_options

SIZE_MAX = 64 * 1024 * 1024
"""Bytes of a report: it lists the flows of the data path, too."""
LINE = re.compile(r"(\S+) ([0-9a-f]{2}(?::[0-9a-f]{2}){5})((?: \S+)*)")


@dataclass(frozen=True, slots=True)
class OldContainer:
    """A line of `weave ps`."""

    name: str
    """First 12 characters of a Docker id, or `weave:expose`."""
    cidrs: tuple[str, ...]
    """What it has."""


def read_report(path: Path) -> OldReport:
    """Read what `weave report` has printed. Raises: Failure."""
    return parse_report(json.loads(report_text(path)))


def report_text(path: Path) -> str:
    """Return a valid report as plain JSON, however the file was saved. Raises: Failure."""
    try:
        report = read_json(_text(path))
        parse_report(report)
        return json.dumps(report)
    except MALFORMED as error:
        raise Failure(f"{path} is not what 'weave report' of Weave Net prints: {_why(error)}") from error


def read_ps(path: Path) -> tuple[OldContainer, ...]:
    """Read what `weave ps` has printed. Raises: Failure."""
    listed = []
    for number, line in enumerate(_text(path).splitlines(), 1):
        if not line.strip():
            continue
        match = LINE.fullmatch(line.strip())
        cidrs = tuple(match[3].split()) if match else ()
        try:
            for cidr in cidrs:
                ipaddress.ip_interface(cidr)
        except ValueError:
            match = None
        if match is None:
            raise Failure(f"{path}, line {number}: not what 'weave ps' of Weave Net prints: {line[:80]!r}")
        listed.append(OldContainer(match[1], cidrs))
    return tuple(listed)


def options_of(report: OldReport, mtu: int | None) -> list[str]:
    """Return the `weave launch` arguments that match Weave Net's configuration; `mtu` is that of its containers."""
    args = [*identity_options(report), "--port", str(report.port), "--ipalloc-range", report.universe]
    if report.universe and report.subnet not in ("", report.universe):
        args += ["--ipalloc-default-subnet", report.subnet]
    args += ["--dns-domain", report.domain] if report.domain else ["--no-dns"]
    if report.ttl_s > 1:
        args += ["--dns-ttl", str(report.ttl_s)]
    if report.trusted:
        args += ["--trusted-subnets", ",".join(report.trusted)]
    if not report.has_discovery:
        args.append("--no-discovery")
    if mtu is not None:
        args += ["--mtu", str(mtu)]
    return [*args, *report.targets]


def _why(error: Exception) -> str:
    return f"it has no {error}" if isinstance(error, KeyError) else str(error)


def _text(path: Path) -> str:
    try:
        return read_text(path, SIZE_MAX)
    except FileError as error:
        raise Failure(str(error)) from error
