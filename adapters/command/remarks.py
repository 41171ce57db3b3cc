"""Prints a remark to standard error when a command had nothing to do, or when a person should know more.

Scripts for Weave Net remove peers and addresses without checking that they exist, and rely on exit status 0 and
unchanged output. People want to know that they have mistyped a name. So some commands look at the state first, and
print the remark after their result. If the agent does not answer, there is no remark: it must be certain.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from adapters.command.common import ask_raw, control_socket
from adapters.command.container_names import with_names
from adapters.shared.agent_client import AgentError, ask
from adapters.shared.agent_queries import Router, fetch_peers
from adapters.shared.command_line import is_terminal
from adapters.shared.container_ids import SHORT_ID_SIZE

Remark = Callable[[str], str]
"""Takes the output of the command and returns the remark; empty for none."""
TIMEOUT_S = 2.0
"""For requests that only the remark needs."""
TROUBLES_MAX = 5
EXPOSED = "weave:expose"


def remark_on(verb: str, words: list[str]) -> Remark:
    """Read the state before the command changes it; return the function that makes the remark."""
    return _LOOKS[verb](words)


def _on_dns_lookup(words: list[str]) -> Remark:
    return lambda printed: "" if printed else f"{' '.join(words)} has no address; see 'weave status dns'"


def _on_ps(words: list[str]) -> Remark:
    """Name containers that have no line; a line begins with the word that asked for it, or with its first digits."""
    names = [word for word in words if word != "--json"]

    def remark(printed: str) -> str:
        there = dict.fromkeys(word.strip(',"') for word in printed.split())
        missing = [name for name in names if name not in there and name[:SHORT_ID_SIZE] not in there]
        lines = [f"not attached on this host: {', '.join(missing)}"] if missing else []
        if missing and is_terminal():
            from adapters.command.history import why_unattached

            lines += (why_unattached(name, ask_raw).strip() for name in missing)
        return "\n".join(filter(None, lines))

    return remark


def _on_status(words: list[str]) -> Remark:
    """Add what to do about troubles, for which the lines that scripts know have no place."""

    def remark(_printed: str) -> str:
        if words not in ([], ["connections"]) or _answer("/troubles") in (None, "[]"):
            return ""
        from adapters.shared.problems import fetch_problems, finding_text

        try:
            found = [one for one in fetch_problems(control_socket()) if one.advice]
        except AgentError:
            return ""
        more = "'weave doctor' shows more" if found[TROUBLES_MAX:] else ""
        return with_names("".join(map(finding_text, found[:TROUBLES_MAX])) + more).rstrip()

    return remark


def _on_forget(words: list[str]) -> Remark:
    try:
        known = _peers(fetch_peers(control_socket(), timeout_s=TIMEOUT_S)["Router"])
    except AgentError:
        return lambda _printed: ""
    unknown = [word for word in words if word not in known]
    is_one = len(unknown) == 1
    text = f"{', '.join(unknown)}: no such {'peer' if is_one else 'peers'}; 'weave status targets' lists the targets"
    return lambda _printed: text if unknown else ""


def _peers(router: Router) -> dict[str, None]:
    """Return all that people may call the hosts that this one connects to or knows."""
    found = dict.fromkeys(map(str, router["Targets"]))
    for connection in router["Connections"]:
        address = str(connection["Address"])
        found.update(dict.fromkeys((address, address.rpartition(":")[0].strip("[]"))))
    for peer in router["Peers"]:
        found.update(dict.fromkeys((str(peer["Name"]), str(peer["NickName"]))))
    return found


def _on_hide(words: list[str]) -> Remark:
    attached, listed = _answer("/ps"), _answer("/services?format=json")
    if attached is None:
        return lambda _printed: ""
    there = [cidr for line in attached.splitlines() if line.startswith(f"{EXPOSED} ") for cidr in line.split()[2:]]
    asked = [word.removeprefix("ip:") for word in words if not word.startswith("net:")]
    missing = [cidr for cidr in asked if cidr not in there]
    services = _served_here(json.loads(listed or "[]"))

    def remark(_printed: str) -> str:
        if not there:
            return "this host had no address in the network, so there was nothing to hide"
        if missing:
            return f"this host had no address {' '.join(missing)}; it had {' '.join(there)}"
        if services:
            return (
                f"this host keeps an address in the network for its services ({', '.join(services)}), which reaches "
                "nothing else; 'weave service rm' removes them"
            )
        return ""

    return remark


def _served_here(services: list[dict[str, Any]]) -> list[str]:
    """Return the names of the services for which this host needs an address."""
    try:
        me = fetch_peers(control_socket(), timeout_s=TIMEOUT_S)["Router"]["Name"] if services else ""
    except AgentError:
        return []
    return [service["Name"] for service in services if _is_served(service, me)]


def _is_served(service: dict[str, Any], me: str) -> bool:
    """Say whether a host needs an address for a service: it has its port, or one of its endpoints."""
    return not service["Hosts"] or me in service["Hosts"] or any(end["Peer"] == me for end in service["Endpoints"])


def _answer(path: str) -> str | None:
    try:
        return ask(control_socket(), "GET", path, timeout_s=TIMEOUT_S)
    except AgentError:
        return None


_LOOKS: dict[str, Callable[[list[str]], Remark]] = {
    "dns-lookup": _on_dns_lookup,
    "forget": _on_forget,
    "hide": _on_hide,
    "ps": _on_ps,
    "status": _on_status,
}
