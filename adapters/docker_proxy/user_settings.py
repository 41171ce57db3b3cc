"""Separates a container's user-defined settings from those that the proxy added. Pure functions.

Tools such as Watchtower and Portainer recreate a container from its inspect result, and would copy the proxy's settings
as if the user had set them. `hide` therefore removes the proxy's settings from inspect results, and
`strip_from_request` removes them from create requests that still contain them.

The shim (the entrypoint that the proxy adds) and the shim's mount are recognised by their paths. `mark` records all
other changes in one container label, as `{FIELD: [BEFORE, AFTER]}`. A field is reverted only if it still has the value
AFTER. Any other value was set by the user.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

from adapters.docker_proxy.json_edit import JsonEdit
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.describer import MARK
from adapters.shared.docker.proxy import MOUNT, SHIM, SHIM_KINDS
from core.defaults import CHANGES_LABEL, SHORT_ID_SIZE

PROGRAM, NAMES, RESOLVER = ("Entrypoint", "Cmd"), ("Hostname", "Domainname"), ("Dns", "DnsSearch")
_BIND = re.compile(f".*/({'|'.join(SHIM_KINDS)}):{MOUNT}(:.*)?")


def members_of(config: JsonEdit, host: JsonEdit) -> dict[str, Any]:  # arbitrary JSON
    """Return the fields that the proxy may change."""
    return {name: (host if name in RESOLVER else config).get(name) for name in (*PROGRAM, *NAMES, *RESOLVER)}


def mark(config: JsonEdit, host: JsonEdit, before: Mapping[str, Any]) -> None:
    """Record what has changed since `members_of` returned `before`. Raises: DocumentError."""
    changes = {name: [before[name], now] for name, now in members_of(config, host).items() if now != before[name]}
    if before["Entrypoint"]:
        # The user's entrypoint may contain secrets, and labels end up in logs and monitoring.
        changes.pop("Entrypoint", None)
    labels = config.part("Labels")
    labels.set(CHANGES_LABEL, json.dumps(changes, separators=(",", ":")))
    config.set("Labels", labels)


def strip_from_request(request: JsonEdit, domain: str) -> None:
    """Remove our settings from a container create request. Raises: DocumentError."""
    host = request.part("HostConfig")
    if _undo(request, host, domain, (*PROGRAM, *NAMES, *RESOLVER)):
        request.set("HostConfig", host)
        if _has_shim(request):
            # An empty string keeps Docker from applying the image's entrypoint.
            request.set("Entrypoint", request.get("Entrypoint")[1:] or [""])


def hide(description: JsonEdit, domain: str) -> None:
    """Rewrite a container's inspect result to what it would be without the proxy. Raises: DocumentError."""
    config, host = description.part("Config"), description.part("HostConfig")
    # Entrypoint and Cmd are not reverted, because the daemon also copies them from the image.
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


def own_resolver(inspected: DockerContainer, domain: str) -> tuple[list[str], list[str]]:
    """Return the DNS servers and search domains that the user set for a container."""
    config, host = (JsonEdit(json.dumps(inspected.raw[name])) for name in ("Config", "HostConfig"))
    _undo(config, host, domain, RESOLVER)
    return _list(host, "Dns"), _list(host, "DnsSearch")


def _undo(config: JsonEdit, host: JsonEdit, domain: str, names: tuple[str, ...]) -> bool:
    """Remove our mount and labels, and revert the named fields; return whether the proxy had changed anything."""
    labels = json.loads(str(config.part("Labels")))
    binds = [bind for bind in _list(host, "Binds") if not _BIND.fullmatch(str(bind))]
    if binds != _list(host, "Binds"):
        host.set("Binds", binds or None)
    elif CHANGES_LABEL not in labels and not _has_shim(config):
        return False
    changes = (
        _recorded(labels[CHANGES_LABEL]) if CHANGES_LABEL in labels else _unrecorded(host, labels.get(MARK), domain)
    )
    for name in filter(changes.get, names):
        part, (before, after) = host if name in RESOLVER else config, changes[name]
        # With a user-defined entrypoint, Docker would not fall back to the image's command.
        if part.get(name) == after and not (name == "Cmd" and config.get("Entrypoint")):
            part.set(name, before)
    config.set("Labels", {key: value for key, value in labels.items() if key not in (MARK, CHANGES_LABEL)})
    return True


def _recorded(label: object) -> dict[str, list[Any]]:
    """Return the changes recorded in our label; none if it is malformed."""
    try:
        return {name: [before, after] for name, (before, after) in json.loads(str(label)).items()}
    except ValueError, TypeError, AttributeError, RecursionError:
        return {}


def _unrecorded(host: JsonEdit, hostname: object, domain: str) -> dict[str, list[Any]]:
    """Infer our changes to a container without the label, which releases up to 0.4.0 have created."""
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
