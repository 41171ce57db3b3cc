"""Builds and starts labs (`weave lab` test networks of namespaces) without printing progress."""

import json
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Literal, TypedDict

from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab


class HostTable(TypedDict, total=False):
    """The optional keys of a `[[host]]` table; see `adapters/tools/lab/file.py`."""

    launch: Sequence[str] | Literal[False]
    peers: Sequence[str]
    setup: Sequence[str]


NO_AGENT: HostTable = {"launch": False}


def lab_file(
    name: str,
    hosts: Sequence[str] | Mapping[str, HostTable],
    *,
    launch: Sequence[str] | None = (),
    links: Sequence[Sequence[str]] | None = None,
    containers: Sequence[str] = (),
    attached: Sequence[str] | Mapping[str, Sequence[str]] = (),
) -> str:
    """Return the text of a lab file.

    `hosts` lists the names, or maps each to its own settings. `launch` holds the options of `weave launch` on every
    host; None starts no agents. `links` are pairs of hosts, and form a line by default: `hosts="ABC"` gives A - B - C.

    Containers are written as `HOST.NAME`. Those in `containers` are only created. Those in `attached` are attached
    when the lab starts; a mapping gives their addresses.
    """
    tables = [_table("[lab]", name=name, launch=launch or ())]
    for host in hosts:
        settings = hosts[host] if isinstance(hosts, Mapping) else {}
        tables.append(_table("[[host]]", name=host, **(settings | NO_AGENT if launch is None else settings)))
    tables += [_table("[[link]]", a=first, b=second) for first, second in (pairwise(hosts) if links is None else links)]
    for path in (*containers, *attached):
        host, container = path.split(".")
        addresses = attached.get(path, ()) if isinstance(attached, Mapping) else ()
        tables.append(_table("[[container]]", host=host, name=container, attach=path in attached, addresses=addresses))
    return "".join(tables)


def consensus(count: int) -> tuple[str, ...]:
    """Return the launch options for a network that starts with this many hosts."""
    return ("--ipalloc-init", f"consensus={count}")


def quiet_lab(text: str) -> Lab:
    """Return the lab that `text` describes; a `with` statement starts and removes it."""
    return Lab(parse(text), text=text, say=lambda _: None)


def _table(header: str, **values: object) -> str:
    # JSON's strings, booleans and arrays are also valid TOML.
    return f"{header}\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())
