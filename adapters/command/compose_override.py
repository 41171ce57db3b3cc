"""`weave compose-override`: prints a Compose file that moves a project's networks to the driver `weavenet`.

It needs neither root, Docker nor the agent. Of its input, it prints only the file format's version and the names of
networks, drivers and services.

Compose 2 merges an override into a network's definition, but Compose 1 replaces the definition. The override therefore
repeats the network's `name` and flags; without `internal`, the network would lose its isolation.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import yaml

from adapters.command.arguments import Arguments
from adapters.command.compose_config import ComposeError, read_config
from adapters.command.table import COMMANDS
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.docker.networks import DRIVERS, NAMED_DRIVER
from core.defaults import DOCKER_NETWORK

NO_IPAM = "null"
DEFAULT = "default"
"""The network of the services that name none."""
FLAGS = ("internal", "attachable")
BOOLEANS = dict.fromkeys(("true", "yes", "y", "on"), True) | dict.fromkeys(("false", "no", "n", "off", "none"), False)
DOCKERS_NETWORKS = ("bridge", "host", "none")
HEADER = """\
# Written by 'weave compose-override'. Networks with the same name are one network on all hosts.
# If the project is running, run 'docker compose down' first, so that its networks are recreated.
"""
# Any: a part of the input, whose fields are validated where they are used.
Fields = Mapping[str, Any]


class Override(NamedTuple):
    """The result of converting a project."""

    document: Fields
    notes: list[str]
    """What was not converted, and what the user must do."""


def compose_override(args: list[str]) -> int:
    """Convert the project on standard input. Raises: UsageError, Failure."""
    parsed = Arguments("compose-override", args)
    usage = f"run: {COMMANDS['compose-override'].example}"
    if parsed.operands not in ([], ["-"]) or sys.stdin is None or sys.stdin.isatty():
        raise parsed.error(f"the project is read from standard input; {usage}")
    try:
        override = override_of(read_config(sys.stdin.buffer))
    except ComposeError as error:
        raise Failure(f"weave compose-override: standard input {error}; {usage}") from None
    for note in override.notes:
        print_stderr(note)
    print(HEADER + yaml.safe_dump(override.document, sort_keys=False), end="")
    return 0


def override_of(config: object) -> Override:
    """Return the override for a parsed project. Raises: ComposeError."""
    if config is None:
        raise ComposeError("is empty")
    if not isinstance(config, dict) or not config.get("services"):
        raise ComposeError("is not a Compose file, because it has no services")
    services, networks = _section(config, "services"), _section(config, "networks")
    if config.get("include") or any(service.get("extends") for service in services.values()):
        raise ComposeError("refers to other Compose files or services, which 'docker compose config' resolves")
    pinned: dict[str, list[str]] = {}
    notes: list[str] = []
    for name, service in services.items():
        notes += _mode_notes(name, service)
        for key, endpoint in _networks_of(service).items():
            networks.setdefault(key, {})
            if endpoint.get("ipv4_address") or endpoint.get("ipv6_address"):
                pinned.setdefault(key, []).append(name)
    converted = {}
    for key, network in networks.items():
        if _is_external(network):
            notes += _external_notes(key, network, pinned.get(key, []))
        elif _text(network, "driver") in set(DRIVERS) - {NAMED_DRIVER}:
            notes.append(f"network {key} is not converted: it already spans hosts with the driver {network['driver']}")
        elif obstacles := "; ".join(_obstacles(network, pinned.get(key, []))):
            remedy = "To convert it, remove that from the Compose file, and run this command again"
            notes.append(f"network {key} is not converted, and does not use weavenet: {obstacles}. {remedy}.")
        else:
            converted[key] = _definition(key, network, _text(config, "name"))
            if network.get("labels") and not config.get("name"):
                # They may contain environment values.
                notes.append(f"network {key}: copy its labels into the override, or Compose 1 drops them")
    return Override({**_version(config), "networks": converted}, notes)


def _definition(key: str, network: Fields, project: str) -> Fields:
    definition: dict[str, object] = {"driver": NAMED_DRIVER, "ipam": {"driver": NO_IPAM}}
    # Compose 2 also prints the names that it derives. With those, every copy of the project would share its networks.
    if (name := _text(network, "name")) and name != f"{project}_{key}":
        definition["name"] = name
    return definition | {flag: True for flag in FLAGS if _flag(network, flag)}


def _version(config: Fields) -> Fields:
    """Return the field `version`, which Compose 1 requires to match in all files of a project."""
    version = _text(config, "version")
    if version and not re.fullmatch(r"[23](\.\d{1,2})?", version):
        raise ComposeError("has a file format version other than 2 or 3, the only ones with networks")
    return {"version": version} if version else {}


def _obstacles(network: Fields, pinned: list[str]) -> Iterator[str]:
    """Yield the settings of a network that the driver does not support."""
    driver, ipam = _text(network, "driver"), _fields(network.get("ipam"), "ipam")
    if driver not in ("", "default", "bridge", NAMED_DRIVER):
        yield f"it has the driver {driver}"
    if network.get("driver_opts"):
        yield "it has driver_opts"
    if ipam.get("config"):
        yield "it has a fixed subnet (ipam.config)"
    if _text(ipam, "driver") not in ("", "default", NO_IPAM) or ipam.get("options"):
        yield "it has its own IPAM driver or IPAM options"
    if _flag(network, "enable_ipv6"):
        yield "it has IPv6 (enable_ipv6)"
    if pinned:
        yield _fixed_addresses(pinned)


def _fixed_addresses(services: list[str]) -> str:
    return f"it has a fixed address (ipv4_address or ipv6_address) for {', '.join(services)}"


def _is_external(network: Fields) -> bool:
    return isinstance(network.get("external"), dict) or _flag(network, "external")


def _external_notes(key: str, network: Fields, pinned: list[str]) -> Iterator[str]:
    external = network["external"]
    name = _text(external if isinstance(external, dict) else {}, "name") or _text(network, "name") or key
    if name in DOCKERS_NETWORKS:
        yield f"network {key} is not converted: it is Docker's own network {name}"
    elif name != DOCKER_NETWORK:
        command = f"docker network create --driver {NAMED_DRIVER} --ipam-driver {NO_IPAM} {shlex.quote(name)}"
        yield f"network {key} is external; create it on each host: {command}"
        if pinned:
            yield f"network {key}: {_fixed_addresses(pinned)}, which the driver {NAMED_DRIVER} refuses"


def _mode_notes(name: str, service: Fields) -> Iterator[str]:
    mode = _text(service, "network_mode").partition(":")[0]
    # `service:NAME` shares the networks of a service that is converted itself.
    if mode not in ("", "none", "service", DOCKER_NETWORK):
        yield f"service {name} is not converted: it has network_mode {mode}, and so joins no network of the project"


def _networks_of(service: Fields) -> dict[str, Fields]:
    """Return a service's settings for each network that it joins."""
    joined = service.get("networks") or ([] if service.get("network_mode") else [DEFAULT])
    if isinstance(joined, list) and all(isinstance(key, str) for key in joined):
        joined = dict.fromkeys(joined)
    return _section({"networks": joined}, "networks")


def _section(parent: Fields, field: str) -> dict[str, Fields]:
    """Return a mapping of names to definitions. Raises: ComposeError."""
    section = _fields(parent.get(field), field)
    if not all(isinstance(key, str) and re.fullmatch(r"[a-zA-Z0-9._-]+", key) for key in section):
        raise ComposeError(f"is not a Compose file, because a name in '{field}' is invalid")
    return {key: _fields(value, f"{field}.{key}") for key, value in section.items()}


def _fields(value: object, field: str) -> Fields:
    if value is not None and not isinstance(value, dict):
        raise ComposeError(f"is not a Compose file, because '{field}' is not a mapping")
    return value or {}


def _text(parent: Fields, field: str) -> str:
    value = parent.get(field)
    if value is not None and not (isinstance(value, str) and value.isprintable()):
        raise ComposeError(f"is not a Compose file, because a field '{field}' is not a line of text")
    return value or ""


def _flag(parent: Fields, field: str) -> bool:
    value = BOOLEANS.get(str(parent.get(field)).lower())
    if value is None:
        raise ComposeError(f"is not a Compose file, because a field '{field}' is neither true nor false")
    return value
