"""Lab files for the common topologies, and a lab that runs one without printing progress."""

from __future__ import annotations

import json
from collections.abc import Sequence
from itertools import pairwise

from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab


def lab_file(
    name: str,
    hosts: Sequence[str],
    *,
    launch: Sequence[str] | None = (),
    containers: Sequence[str] = (),
    attached: Sequence[str] = (),
) -> str:
    """Return the text of a lab whose hosts are linked in a line; `hosts="ABC"` gives A - B - C.

    `launch` holds the options of `weave launch` on every host; None starts no agents. Containers are written as
    `HOST.NAME`. Those in `attached` are attached when the lab starts, those in `containers` are only created.
    """
    tables = [_table("[lab]", name=name, launch=list(launch or ()))]
    tables += [_table("[[host]]", name=host, **({"launch": False} if launch is None else {})) for host in hosts]
    tables += [_table("[[link]]", a=one, b=other) for one, other in pairwise(hosts)]
    for place in (*containers, *attached):
        host, container = place.split(".")
        tables.append(_table("[[container]]", host=host, name=container, attach=place in attached))
    return "".join(tables)


def quiet_lab(text: str) -> Lab:
    """Return the lab that `text` describes; a `with` statement starts and removes it."""
    return Lab(parse(text), text=text, say=lambda _: None)


def _table(header: str, **values: object) -> str:
    # JSON's strings, booleans and arrays are also valid TOML.
    return f"{header}\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())
