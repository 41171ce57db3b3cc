"""Finds out what this release would cut off if it replaced the running agent, before anything is changed.

`weave upgrade`, `weave set` and `weave set-password` call it. So does the Debian package's `preinst`, which carries a
copy of this file, because nothing is unpacked yet. It may therefore import only the standard library, and the other
files of `UPGRADE_CHECK` in `packaging/debian_package.py`.

Each row of `ROWS` queries the running agent, through routes that the release `OLDEST` has. An operator who accepts the
loss stops the agent first.
"""

import http.client
import ipaddress
import json
import re
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Any, NamedTuple

from adapters.shared.link_addresses import public_peers
from core.wording.password_steps import ENCRYPT_NETWORK

OLDEST, OLDEST_COMMIT = "0.18.0", "66d4c8972"
"""The only earlier release that works beside this one."""
WHERE_IS_OLDEST = (
    f"The apt source has only the latest release: download {OLDEST} from the release v{OLDEST} in the same "
    f"repository, or build it from commit {OLDEST_COMMIT}."
)
VERSION_IN_REPORT = "/report?format=%7B%7B.Version%7D%7D"
"""Every release knows this query, but it takes seconds in a large network."""
TIMEOUT_S = 10.0
HOSTS_SHOWN_MAX = 10
THIS_HOST, CONNECTED, NOT_CONNECTED = "this host", "connected", "not connected"
"""The states of the members in `weave ls --json`."""
NODE_OPTION = "--node"
"""A Kubernetes node accepts the other nodes at any address."""
SET_PASSWORD = (
    f"First, {ENCRYPT_NETWORK}. If systemd passes the settings, make the same changes in /etc/default/weave, each "
    "followed by 'weave upgrade --force'. Remove a peer that is gone with 'weave forget ADDRESS'."
)
KEEP_PASSWORD = (
    "Keep the password. Only if you control the network between the hosts, first name it in 'weave set "
    "--trusted-subnets' on both ends."
)

Get = Callable[[str], str]
"""Returns the agent's response for a route."""


class Successor(NamedTuple):
    """The agent that is about to start. None stands for the setting of the running one."""

    version: str
    has_password: bool | None = None
    """Whether any of its passwords is not `none`."""
    trusted: tuple[str, ...] | None = None


class Cut(NamedTuple):
    """Something that would stop working."""

    what: str
    step: str
    """What to do before the upgrade; empty for a remark that refuses nothing."""
    bypass: str = "run 'weave stop' first, and 'weave launch --resume' afterwards"
    """How to accept the loss."""


class _NotFound(http.client.HTTPException):
    """The agent lacks a route."""


def refusal(control: str, successor: Successor, remark: Callable[[str], object]) -> str:
    """Return why an agent must not replace the one at a control socket; empty if it may, or if none is running.

    `remark` gets what could not be examined.
    """
    try:
        found = _cuts(partial(_get, control), successor)
    except (FileNotFoundError, ConnectionRefusedError):
        return ""
    except (OSError, http.client.HTTPException, ValueError) as error:
        reason = f"no response within {TIMEOUT_S:.0f} s" if isinstance(error, TimeoutError) else str(error)
        what = f"The running agent cannot be asked what the upgrade would cut off: {reason}."
        found = [Cut(what, "Try again; 'weave doctor' may name the cause.")]
    for cut in found:
        if not cut.step:
            remark(_printable(cut.what))
    if not (cuts := [cut for cut in found if cut.step]):
        return ""
    lines = [f"{successor.version} does not replace the running agent, and nothing has changed:"]
    for cut in cuts:
        lines += (f"* {cut.what}", f"  {cut.step}")
    lines.append(f"To go ahead in spite of this, {cuts[0].bypass}.")
    return "\n".join(map(_printable, lines))


def _cuts(get: Get, successor: Successor) -> list[Cut]:
    try:
        version = get("/version")
    except _NotFound:
        version = get(VERSION_IN_REPORT).strip()
    if version == successor.version:
        return list(_public_links(get, successor))
    if _is_too_old(version):
        # The rows need routes that such an agent may lack.
        what = f"This host runs {version}, and {successor.version} can take over only from {OLDEST}, or after a reboot."
        bypass = f"run 'weave stop', install {successor.version}, reboot, and run 'weave launch --resume'"
        return [Cut(what, f"First upgrade this host and all others to {OLDEST}. {WHERE_IS_OLDEST}", bypass)]
    return [cut for row in ROWS for cut in row(get, successor)]


def _old_members(get: Get, _successor: Successor) -> Iterator[Cut]:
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


def _public_links(get: Get, successor: Successor) -> Iterator[Cut]:
    """Yield the links and the peers at public addresses, which an agent without a password would refuse."""
    keeps_settings = successor == Successor(successor.version)
    if keeps_settings or successor.has_password:
        return
    peers = json.loads(get("/peers"))
    has_password = peers["Router"]["Encryption"]
    if has_password and successor.has_password is None:
        return
    # An agent without a password refuses its public targets already, so it can lose only its links.
    used = _addresses_in_use(peers["Router"], with_targets=has_password)
    if public_peers(used):
        # Only now, because it takes seconds in a large network.
        report = json.loads(get("/report"))
        if _is_node(report):
            # A node's targets are the other nodes.
            nodes = list(map(_numeric_host, peers["Router"]["Targets"]))
            used = {name: hosts for name, hosts in used.items() if hosts[0] not in nodes}
        trusted = tuple(report["Router"]["TrustedSubnets"]) if successor.trusted is None else successor.trusted
        if names := _abridged(public_peers(used, trusted)):
            what = "Without a password, a host connects only to private addresses, so this one would be cut off from"
            yield Cut(f"{what} {names}.", KEEP_PASSWORD if has_password else SET_PASSWORD)
    if has_password and (names := _names(json.loads(get("/hosts?containers=false")), NOT_CONNECTED)):
        yield Cut(f"members that are not connected were not examined for public addresses: {names}", "")


ROWS: tuple[Callable[[Get, Successor], Iterator[Cut]], ...] = (_old_members, _public_links)


def _is_node(report: dict[str, Any]) -> bool:  # JSON of `/report`
    return any(option.partition("=")[0] == NODE_OPTION for option in report["Configuration"]["Options"])


def _addresses_in_use(router: dict[str, Any], *, with_targets: bool) -> dict[str, list[str]]:  # JSON of `/peers`
    """Return each numeric address under a label. The name of a target that is down cannot be examined."""
    connected = [it["Address"] for it in router["Connections"] if it["State"] in ("established", "pending")]
    hosts = filter(None, map(_numeric_host, (*connected, *(router["Targets"] if with_targets else ()))))
    labels = {host: host for host in hosts}
    for link in router["Peers"][0]["Connections"] if router["Peers"] else ():
        if host := _numeric_host(link["Address"]):
            labels[host] = f"{link['NickName'] or link['Name']} ({host})"
    return {label: [host] for host, label in labels.items()}


def _numeric_host(address: str) -> str:
    """Return the IP address in `HOST[:PORT]`; empty for a name."""
    for host in (address.strip("[]"), address.rpartition(":")[0].strip("[]")):
        with suppress(ValueError):
            return str(ipaddress.ip_address(host))
    return ""


def _names(hosts: list[dict[str, str]], state: str) -> str:
    return _abridged([f"{host['NickName']} ({host['Version']})" for host in hosts if host["State"] == state])


def _abridged(names: list[str]) -> str:
    omitted = len(names) - HOSTS_SHOWN_MAX
    return ", ".join(names[:HOSTS_SHOWN_MAX]) + (f" and {omitted} more" if omitted > 0 else "")


def _printable(line: str) -> str:
    """Other hosts choose their own nicknames."""
    return "".join(filter(str.isprintable, line))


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
    if text := refusal(sys.argv[1], Successor(sys.argv[2]), lambda text: print(f"weavenet: {text}")):
        sys.exit(f"weavenet: {text}")
