"""Tells a user's own settings of a container from those that the proxy has added. Pure functions.

Watchtower, Portainer and their like create a container from the description of an old one. So `hide` takes our settings
out of a description, and `strip_from_request` out of a request that brings them along all the same. The shim and its
mount are recognised by their paths. `mark` records all other changes in one label, as `{MEMBER: [BEFORE, AFTER]}`. A
member that no longer has our value is the user's.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from adapters.docker_proxy.json_edit import JsonEdit
from adapters.shared.container_ids import SHORT_ID_SIZE
from adapters.shared.docker.dns_names import MARK
from adapters.shared.docker.proxy import MOUNT, SHIM, SHIM_KINDS
from adapters.shared.docker.workload import CHANGES

PROGRAM, NAMES, RESOLVER = ("Entrypoint", "Cmd"), ("Hostname", "Domainname"), ("Dns", "DnsSearch")
_BIND = re.compile(f".*/({'|'.join(SHIM_KINDS)}):{MOUNT}(:.*)?")


def members_of(config: JsonEdit, host: JsonEdit) -> dict[str, Any]:  # whatever JSON there is
    """Return the members that the proxy may change."""
    return {name: (host if name in RESOLVER else config).get(name) for name in (*PROGRAM, *NAMES, *RESOLVER)}


def mark(config: JsonEdit, host: JsonEdit, before: Mapping[str, Any]) -> None:
    """Record what has changed since `members_of` returned `before`. Raises: DocumentError."""
    changes = {name: [before[name], now] for name, now in members_of(config, host).items() if now != before[name]}
    if before["Entrypoint"]:
        # The user's words may hold secrets, and labels go to logs and monitoring.
        changes.pop("Entrypoint", None)
    labels = config.part("Labels")
    labels.set(CHANGES, json.dumps(changes, separators=(",", ":")))
    config.set("Labels", labels)


def strip_from_request(request: JsonEdit, domain: str) -> None:
    """Take our settings out of a request to create a container. Raises: DocumentError."""
    host = request.part("HostConfig")
    if _undo(request, host, domain, (*PROGRAM, *NAMES, *RESOLVER)):
        request.set("HostConfig", host)
        if _has_shim(request):
            # An empty word keeps the image's entrypoint away.
            request.set("Entrypoint", request.get("Entrypoint")[1:] or [""])


def hide(description: JsonEdit, domain: str) -> None:
    """Make the daemon's description of a container what it would be without the proxy. Raises: DocumentError."""
    config, host = description.part("Config"), description.part("HostConfig")
    # The daemon, too, copies the image's program into the description.
    if not _has_shim(config) or not _undo(config, host, domain, (*NAMES, *RESOLVER)):
        return
    config.set("Entrypoint", config.get("Entrypoint")[1:] or None)
    config.set("Hostname", config.get("Hostname") or str(description.get("Id"))[:SHORT_ID_SIZE])
    config.set("Domainname", config.get("Domainname") or "")
    path, *arguments = description.get("Args") or [""]
    mounts = [mount for mount in description.get("Mounts") or () if mount.get("Destination") != MOUNT]
    for name, value in {
        "Config": config,
        "HostConfig": host,
        "Path": path,
        "Args": arguments,
        "Mounts": mounts,
    }.items():
        description.set(name, value)


def own_resolver(found: Mapping[str, Any], domain: str) -> tuple[list[str], list[str]]:
    """Return the name servers and search domains that the user gave a container."""
    config, host = (JsonEdit(json.dumps(found[name])) for name in ("Config", "HostConfig"))
    _undo(config, host, domain, RESOLVER)
    return _list(host, "Dns"), _list(host, "DnsSearch")


def _undo(config: JsonEdit, host: JsonEdit, domain: str, names: tuple[str, ...]) -> bool:
    """Remove our mount and labels, and restore some members; return whether the proxy had made these settings."""
    labels = json.loads(str(config.part("Labels")))
    binds = [bind for bind in _list(host, "Binds") if not _BIND.fullmatch(str(bind))]
    if binds != _list(host, "Binds"):
        host.set("Binds", binds or None)
    elif CHANGES not in labels and not _has_shim(config):
        return False
    changes = _recorded(labels[CHANGES]) if CHANGES in labels else _unrecorded(host, labels.get(MARK), domain)
    for name in filter(changes.get, names):
        part, (before, after) = host if name in RESOLVER else config, changes[name]
        # Behind an entrypoint of the user's, Docker would not put the image's command.
        if part.get(name) == after and not (name == "Cmd" and config.get("Entrypoint")):
            part.set(name, before)
    config.set("Labels", {key: value for key, value in labels.items() if key not in (MARK, CHANGES)})
    return True


def _recorded(label: object) -> dict[str, list[Any]]:
    """Return the changes in our label; none if somebody has garbled it."""
    try:
        return {name: [before, after] for name, (before, after) in json.loads(str(label)).items()}
    except (ValueError, TypeError, AttributeError, RecursionError):
        return {}


def _unrecorded(host: JsonEdit, hostname: object, domain: str) -> dict[str, list[Any]]:
    """Return the changes that versions up to 0.4.0 make, which write no label. They append the name server."""
    changes: dict[str, list[Any]] = {}
    if hostname:
        changes |= {"Hostname": ["", hostname], "Domainname": ["", domain.removesuffix(".")]}
    servers, search = _list(host, "Dns"), _list(host, "DnsSearch")
    if domain in search:
        changes |= {"Dns": [servers[:-1], servers], "DnsSearch": [[], search]}
    return changes


def _has_shim(config: JsonEdit) -> bool:
    return _list(config, "Entrypoint")[:1] == [SHIM]


def _list(part: JsonEdit, name: str) -> list[Any]:
    value = part.get(name)
    return value if isinstance(value, list) else []
