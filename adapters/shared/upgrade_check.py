"""Finds out what this release would cut off if it replaced the running agent, before anything is changed.

`weave upgrade`, `weave set` and `weave set-password` call it. So does the Debian package's `preinst`, which carries a
copy of this file, because nothing is unpacked yet. It may therefore import only the standard library.

Each row of `ROWS` queries the running agent, through routes that the release `OLDEST` has. An operator who accepts the
loss stops the agent first.
"""

from __future__ import annotations

import http.client
import json
import re
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import NamedTuple

OLDEST, OLDEST_COMMIT = "0.17.0", "f90b59e2"
"""The only earlier release that works beside this one."""
WHERE_IS_OLDEST = (
    f"The apt source has only the latest release: download {OLDEST} from the release v{OLDEST} in the same "
    f"repository, or build it from commit {OLDEST_COMMIT}."
)
VERSION_IN_REPORT = "/report?format=%7B%7B.Version%7D%7D"
"""Every release knows this query, but it takes seconds in a large network."""
TIMEOUT_S = 10.0
HOSTS_SHOWN_MAX = 10
CONNECTED, NOT_CONNECTED = "connected", "not connected"
"""The states of the other members in `weave ls --json`."""

Get = Callable[[str], str]
"""Returns the agent's response for a route."""


class Cut(NamedTuple):
    """Something that would stop working."""

    what: str
    step: str
    """What to do before the upgrade."""
    bypass: str = "run 'weave stop' first, and 'weave launch --resume' afterwards"
    """How to accept the loss."""


class _NotFound(http.client.HTTPException):
    """The agent lacks a route."""


def refusal(control: str, new_version: str) -> str:
    """Return why a version must not replace the agent at a control socket; empty if it may, or if none is running."""
    try:
        cuts = _cuts(lambda route: _get(control, route), new_version)
    except (FileNotFoundError, ConnectionRefusedError):
        return ""
    except (OSError, http.client.HTTPException, ValueError) as error:
        reason = f"no response within {TIMEOUT_S:.0f} s" if isinstance(error, TimeoutError) else str(error)
        what = f"The running agent cannot be asked what the upgrade would cut off: {reason}."
        cuts = [Cut(what, "Try again; 'weave doctor' may name the cause.")]
    if not cuts:
        return ""
    lines = [f"{new_version} does not replace the running agent, and nothing has changed:"]
    for cut in cuts:
        lines += (f"* {cut.what}", f"  {cut.step}")
    lines.append(f"To go ahead in spite of this, {cuts[0].bypass}.")
    # Other hosts choose their own nicknames.
    return "\n".join("".join(filter(str.isprintable, line)) for line in lines)


def _cuts(get: Get, new_version: str) -> list[Cut]:
    try:
        version = get("/version")
    except _NotFound:
        version = get(VERSION_IN_REPORT).strip()
    if version == new_version:
        return []
    if _is_too_old(version):
        # The rows need routes that such an agent may lack.
        what = f"This host runs {version}, and {new_version} can take over only from {OLDEST}, or after a reboot."
        bypass = f"run 'weave stop', install {new_version}, reboot, and run 'weave launch --resume'"
        return [Cut(what, f"First upgrade this host and all others to {OLDEST}. {WHERE_IS_OLDEST}", bypass)]
    return [cut for row in ROWS for cut in row(get)]


def _old_members(get: Get) -> Iterator[Cut]:
    """Yield the members that the new agent would refuse."""
    hosts = [host for host in json.loads(get("/hosts?containers=false")) if _is_too_old(host["Version"])]
    if names := _names(hosts, CONNECTED):
        what = f"This host would be cut off from the hosts that run a release before {OLDEST}: {names}."
        yield Cut(what, f"First upgrade them to {OLDEST}. {WHERE_IS_OLDEST}")
    if names := _names(hosts, NOT_CONNECTED):
        what = f"These members are not connected, and could not return, because they last ran a release before {OLDEST}"
        step = (
            f"Start them and upgrade them to {OLDEST}. If one is gone for good, remove it with 'weave rmpeer NAME'. If "
            "'weave forget' has separated them on purpose, nothing is lost, so go ahead."
        )
        yield Cut(f"{what}: {names}.", step)


ROWS: tuple[Callable[[Get], Iterator[Cut]], ...] = (_old_members,)


def _names(hosts: list[dict[str, str]], state: str) -> str:
    names = [f"{host['NickName']} ({host['Version']})" for host in hosts if host["State"] == state]
    omitted = len(names) - HOSTS_SHOWN_MAX
    return ", ".join(names[:HOSTS_SHOWN_MAX]) + (f" and {omitted} more" if omitted > 0 else "")


def _is_too_old(version: str) -> bool:
    theirs, oldest = ([int(number) for number in re.findall("[0-9]{1,9}", text)] for text in (version, OLDEST))
    return theirs < oldest


def _get(control: str, route: str) -> str:
    """Raises: OSError, HTTPException, ValueError."""
    with closing(http.client.HTTPConnection("weave")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect(control)
        connection.request("GET", route)
        response = connection.getresponse()
        if response.status != http.client.OK:
            error = _NotFound if response.status == http.client.NOT_FOUND else http.client.HTTPException
            raise error(f"it responds with {response.status} {response.reason}")
        return response.read().decode()


if __name__ == "__main__":
    # Usage: CONTROL_SOCKET NEW_VERSION
    if text := refusal(*sys.argv[1:]):
        sys.exit(f"weavenet: {text}")
