"""The command `weave ls`, which lists all hosts with their containers and known problems."""

from __future__ import annotations

import json
from collections.abc import Iterator

from adapters.command.arguments import Arguments
from adapters.command.common import control_socket
from adapters.command.container_names import with_names
from adapters.command.docker_queries import unattached_containers
from adapters.command.host_list import NOT_CONNECTED, Item, admitted_by, fetch_hosts
from adapters.command.ls_tables import host_table, tables
from adapters.command.status_summaries import LINES_MAX, counted, first_of
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, is_terminal, sanitize_for_terminal
from adapters.shared.docker.client import DockerError
from adapters.shared.problems import fetch_problems

HOSTS_MAX = 40
"""A summary lists each host only if there are at most this many."""
NOT_RESPONDING = {
    "Text": "its agent is not responding; this is its last known state",
    "Advice": "run 'weave doctor' there",
}


def ls(args: list[str]) -> str:
    """List the matching hosts and containers as text or JSON, or all without search terms.

    Raises: UsageError, Failure.
    """
    parsed = Arguments("ls", args)
    terms = [term.lower() for term in parsed.operands]
    try:
        hosts = list(_matching(_hosts(), terms)) if terms else _hosts()
    except AgentError as error:
        raise Failure(str(error)) from error
    if parsed.has("--json"):
        return json.dumps(hosts, indent=4) + "\n"
    if not hosts:
        raise Failure(f"no host, container, name or address matches {' or '.join(terms)}")
    lines = tables(hosts) if is_terminal() else _plain_lines(hosts)
    if len(lines) > LINES_MAX and len(hosts) > 1 and is_terminal():
        lines = list(_summary(hosts))
    # The names come from other hosts and are untrusted.
    return sanitize_for_terminal(with_names("".join(line.replace("\n", "?").rstrip() + "\n" for line in lines)))


def _hosts() -> list[Item]:
    """Return the agent's host list, merged with its problems and Docker's container list. Raises: AgentError."""
    hosts = fetch_hosts()
    by_name, local = {host["Name"]: host for host in hosts}, hosts[0]
    for host in hosts:
        host |= {"Troubles": [NOT_RESPONDING] if host["State"] == NOT_CONNECTED else [], "NotAttached": []}
    for problem in fetch_problems(control_socket()):
        host = by_name.get(problem.peer, local)
        others = (other for other in host["Troubles"] if other is not NOT_RESPONDING)
        host["Troubles"] = [*others, {"Text": problem.result, "Advice": problem.advice}]
    nameless = [container for host in hosts for container in host["Containers"] if not container["Name"]]
    names = with_names("\n".join(container["ID"].replace("\n", "?") for container in nameless)).split("\n")
    for container, name in zip(nameless, names, strict=False):
        container["Name"] = name
    for host in hosts:
        host["Containers"].sort(key=lambda container: container["Name"])
    try:
        unattached = unattached_containers([container["ID"] for container in local["Containers"]])
    except DockerError:
        # Many hosts have no Docker. Where the agent uses it, `weave doctor` reports an unresponsive daemon.
        unattached = []
    local["NotAttached"] = [
        {"ID": item.id, "Name": item.name, "Why": item.why, "Advice": item.remedy} for item in unattached
    ]
    return hosts


def _matching(hosts: list[Item], terms: list[str]) -> Iterator[Item]:
    """Yield the hosts that match a search term, and other hosts with only their matching containers.

    A term that equals a complete name or address is matched exactly, so `host1` does not match `host10`.
    """
    items = (item for host in hosts for item in (host, *host["Containers"], *host["NotAttached"]))
    whole = {term for item in items for term in _terms(item)}

    def is_match(item: Item) -> bool:
        return any(arg == term if arg in whole else arg in term for term in _terms(item) for arg in terms)

    for host in hosts:
        matches = {key: list(filter(is_match, host[key])) for key in ("Containers", "NotAttached")}
        if is_match(host):
            yield host
        elif any(matches.values()):
            yield host | matches


def _terms(item: Item) -> list[str]:
    """Return the searchable names and addresses of a host or container."""
    addresses = (cidr.partition("/")[0] for cidr in item.get("Addresses", ()))
    names = (item.get("NickName", item["Name"]), item.get("Address", ""), *item.get("DNSNames", ()))
    return [term.lower() for term in (*names, *addresses)]


def _summary(hosts: list[Item]) -> Iterator[str]:
    """Yield the totals, one line per host if they fit on a screen, and the first problems."""
    states = counted("connected" if host["State"] == "this host" else host["State"] for host in hosts)
    versions = counted(f"of version {host['Version']}" for host in hosts)
    yield f"{len(hosts)} hosts with {sum(len(host['Containers']) for host in hosts)} containers: {states}; {versions}"
    if len(hosts) <= HOSTS_MAX:
        yield from host_table(hosts)
    disconnected_first = sorted(hosts, key=lambda host: host["State"] == "connected")
    yield from first_of(
        [f"! {host['NickName']}: {host['Troubles'][0]['Text']}" for host in disconnected_first if host["Troubles"]]
    )
    if hosts[0]["NotAttached"]:
        yield f"- {hosts[0]['NickName']}: {len(hosts[0]['NotAttached'])} containers are not on the network"
    yield "Full list: 'weave ls | less'. Search for a host, container, name or address: 'weave ls WORD'."


def _plain_lines(hosts: list[Item]) -> list[str]:
    """Return the lines that scripts read: a paragraph for each host."""
    rows = [_row(container) for host in hosts for container in host["Containers"]]
    widths = [max((len(row[column]) for row in rows), default=0) for column in (0, 1)]
    return [line for host in hosts for line in ("", *_lines(host, widths))][1:]


def _heading(host: Item) -> str:
    encryption = {True: "encrypted", False: "not encrypted", None: ""}[host["Encrypted"]]
    state = f"{host['State']} through {host['Via']}" if host["Via"] else host["State"]
    # An agent of an earlier version does not report this.
    kind, version = "ephemeral" if host.get("Ephemeral") else "", host["Version"] and f"version {host['Version']}"
    lock = admitted_by(host) and f"locked, admitted by {admitted_by(host)}"
    facts = (state, kind, host["Address"], host["Transport"], encryption, version, lock)
    return f"{host['NickName']} ({', '.join(filter(None, facts))})"


def _lines(host: Item, widths: list[int]) -> Iterator[str]:
    yield _heading(host)
    for name, addresses, names in map(_row, host["Containers"]):
        yield f"  {name:<{widths[0]}}  {addresses:<{widths[1]}}  {names}"
    if not host["Containers"] and not host["NotAttached"]:
        yield "  no containers on the network"
    notes = [(f"- {item['Name']} is not on the network: {item['Why']}", item["Advice"]) for item in host["NotAttached"]]
    for text, advice in (*notes, *((f"! {item['Text']}", item["Advice"]) for item in host["Troubles"])):
        yield f"  {text}"
        if advice:
            yield f"    → {advice}"


def _row(container: Item) -> tuple[str, str, str]:
    state = container.get("State", "ready")
    names = [*container["DNSNames"], *([] if state == "ready" else [f"({state})"])]
    return container["Name"], " ".join(container["Addresses"]), " ".join(names)
