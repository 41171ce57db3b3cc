"""`weave compose-override`: prints a Compose file that moves a project's networks to the driver `weavenet`.

It needs neither root, Docker nor the agent. Of its input, it prints only the file format's version and the names of
networks, drivers, services and variables. `weave compose-up` converts networks with the same function.

Compose 2 merges an override into a network's definition, but Compose 1 replaces the definition. The override therefore
repeats the network's flags, and for Compose 1 its `name`; without `internal`, the network would lose its isolation.
"""

import contextlib
import re
import sys
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

from adapters.command.arguments import Arguments
from adapters.command.table import COMMANDS
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.docker.networks import DRIVERS, MULTICAST, NAMED_DRIVER, has_multicast
from adapters.tools.compose.config import ComposeError, Fields, read_config, to_yaml
from core.defaults import BUILTIN_NETWORKS, DOCKER_NETWORK, NETWORK_RANGE
from core.networks.advice import create_command

NO_IPAM = "null"
DEFAULT = "default"
"""The network of the services that name none."""
FLAGS = ("internal", "attachable")
BOOLEANS = dict.fromkeys(("true", "yes", "y", "on"), True) | dict.fromkeys(("false", "no", "n", "off", "none"), False)
BRIDGE = ("", "default", "bridge")
LAN_DRIVERS = ("macvlan", "ipvlan")
OWN_OPTIONS = "works.weave."
IGNORED_OPTIONS = re.compile(
    r"com\.docker\.network\.(bridge\.name=.*|driver\.mtu=.*|enable_ipv6=false"
    r"|bridge\.(enable_icc=true|enable_ip_masquerade=true|host_binding_ipv4=0\.0\.0\.0))"
)
"""The options of a bridge that restrict no access. The driver ignores them."""
DOCKERS_RANGE = IPv4Network("172.16.0.0/12")
HEADER = """\
# Written by 'weave compose-override'. Networks with the same name are one network on all hosts.
# If the project is running: stop it, remove its networks with 'docker network rm', and use 'up -d --force-recreate'.
"""


class Override(NamedTuple):
    """The result of converting a project."""

    document: Fields
    notes: list[str]
    """What was not converted, and what the user must do."""
    bridges: dict[str, str]
    """Why each of the project's bridge networks that remains one cannot be converted, by its key."""
    external: dict[str, str]
    """The names of the external networks that the user creates, by their keys."""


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
    for key, name in override.external.items():
        print_stderr(f"network {key} is external; create it on each host: {create_command(name)}")
    print(HEADER + to_yaml(override.document), end="")
    return 0


def override_of(config: object, drivers: Mapping[str, str] | None = None) -> Override:
    """Return the override for a parsed project. Raises: ComposeError.

    `drivers` are those of Docker's networks by name, if they are known. Other external networks count as ours.
    """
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
    converted, bridges, external = {}, {}, {}
    for key, network in networks.items():
        if name := _external_name(key, network):
            notes += _external_notes(key, name, pinned.get(key, []))
            if name not in (*BUILTIN_NETWORKS, DOCKER_NETWORK):
                external[key] = name
        elif _text(network, "driver") in set(DRIVERS) - {NAMED_DRIVER}:
            notes.append(f"network {key} is not converted: it already spans hosts with the driver {network['driver']}")
        elif obstacles := "; ".join(_obstacles(network, pinned.get(key, []))):
            if _text(network, "driver") in BRIDGE:
                bridges[key] = obstacles
            advice = "; keep its services on one host" if key in bridges else ""
            notes.append(f"network {key} is not converted, and does not use weavenet: {obstacles}{advice}")
        else:
            # Only Compose 2 prints the project's name.
            is_merged = bool(_text(config, "name"))
            converted[key] = _definition(network, is_merged=is_merged)
            notes += _conversion_notes(key, network, is_merged=is_merged)
    notes += _trust_notes({name: it for name, it in services.items() if converted.keys() & _networks_of(it)})
    routed = {
        key: NAMED_DRIVER if key in converted else _driver(key, network, drivers or {})
        for key, network in networks.items()
        if not _flag(network, "internal")
    }
    notes += _route_notes(services, routed)
    notes += _discovery_notes(services, routed, [key for key in converted if has_multicast(_options(networks[key]))])
    return Override({**_version(config), "networks": converted}, notes, bridges, external)


def _definition(network: Fields, *, is_merged: bool) -> Fields:
    definition: dict[str, object] = {"driver": NAMED_DRIVER, "ipam": {"driver": NO_IPAM}}
    if not is_merged:
        options = {key: value for key, value in _options(network).items() if str(key).startswith(OWN_OPTIONS)}
        repeated = {"name": _text(network, "name"), "driver_opts": options}
        definition |= {key: value for key, value in repeated.items() if value}
    return definition | {flag: True for flag in FLAGS if _flag(network, flag)}


def _conversion_notes(key: str, network: Fields, *, is_merged: bool) -> Iterator[str]:
    if ignored := [option for option in _options(network) if not option.startswith(OWN_OPTIONS)]:
        yield f"network {key}: these options concern only bridges, and are ignored: {', '.join(ignored)}"
    if network.get("labels") and not is_merged:
        # They may contain environment values.
        yield f"network {key}: copy its labels into the override, or Compose 1 drops them"
    if (name := _text(network, "name")) and "$" not in name and not is_merged:
        yield f"network {key}: the override repeats its name {name}; to keep a variable, use 'config --no-interpolate'"


def _driver(key: str, network: Fields, drivers: Mapping[str, str]) -> str:
    """Return the driver of a network that is not converted."""
    if name := _external_name(key, network):
        return drivers.get(name, name if name in BUILTIN_NETWORKS else NAMED_DRIVER)
    return "bridge" if _text(network, "driver") in BRIDGE else _text(network, "driver")


def _route_notes(services: Mapping[str, Fields], routed: Mapping[str, str]) -> Iterator[str]:
    """Yield what changes because our networks have no gateway. `routed` has the drivers of non-internal networks."""
    routers, unpublished = [], []
    for name, service in services.items():
        mode, _, owner = _text(service, "network_mode").partition(":")
        joined = _networks_of(services.get(owner, {}) if mode == "service" else service)
        drivers = [routed[key] for key in joined if key in routed]
        if NAMED_DRIVER not in drivers:
            continue
        if _may_route(service):
            routers.append(name)
        if service.get("ports") and "bridge" not in drivers and any(driver in LAN_DRIVERS for driver in drivers):
            unpublished.append(name)
    if routers:
        yield (
            f"the default route of {', '.join(routers)} no longer uses eth0: if a VPN server masquerades behind eth0, "
            "or a server listens only on it, write 'eth+' in its iptables rules, and let it listen on all interfaces"
        )
    if unpublished:
        yield (
            f"Docker no longer publishes the ports of {', '.join(unpublished)}, because beside a macvlan or ipvlan "
            "network it needs a bridge for that: add a network with a fixed subnet (ipam.config), which remains a "
            "bridge, and whose name sorts before that of the macvlan or ipvlan network"
        )


def _discovery_notes(
    services: Mapping[str, Fields], routed: Mapping[str, str], with_multicast: Collection[str]
) -> Iterator[str]:
    """Yield a note if converted networks take the multicast route from a service that is also on the LAN."""
    on_lan, keys = list[str](), dict[str, None]()
    for name, service in services.items():
        joined = _networks_of(service)
        rivals = [key for key in joined if key in with_multicast]
        if rivals and any(routed.get(key) in LAN_DRIVERS for key in joined):
            on_lan.append(name)
            keys |= dict.fromkeys(rivals)
    if on_lan:
        yield (
            f"multicast from {', '.join(on_lan)} now goes to weavenet instead of the LAN, which ends the discovery of "
            f'devices by mDNS and SSDP: to keep it, add driver_opts: {{{MULTICAST}: "false"}} to these networks: '
            f"{', '.join(keys)}"
        )


def _may_route(service: Fields) -> bool:
    """Return whether a service may change its firewall and routes."""
    added = service.get("cap_add")
    capabilities = [str(name).upper().removeprefix("CAP_") for name in added] if isinstance(added, list) else []
    return "NET_ADMIN" in capabilities or "ALL" in capabilities or str(service.get("privileged")).lower() == "true"


def _trust_notes(services: Mapping[str, Fields]) -> Iterator[str]:
    places = list[str]()
    for name, service in services.items():
        settings = {"the command": service.get("command")}
        for section in (service.get("environment"), service.get("labels")):
            pairs = (str(item).partition("=")[::2] for item in section) if isinstance(section, list) else ()
            settings |= section if isinstance(section, dict) else dict(pairs)
        places += (f"{key} of {name}" for key, value in settings.items() if _has_only_dockers_range(str(value)))
    if places:
        yield (
            f"these settings name only Docker's address range: {', '.join(places)}; if they list trusted clients, add "
            f"{NETWORK_RANGE} (or your --network-range), from which the other services now connect"
        )


def _has_only_dockers_range(value: str) -> bool:
    subnets = []
    for text in re.findall(r"\b(?:\d{1,3}\.){3}\d{1,3}/\d{1,2}\b", value):
        with contextlib.suppress(ValueError):
            subnets.append(IPv4Network(text, strict=False))
    return any(map(DOCKERS_RANGE.overlaps, subnets)) and not any(map(IPv4Network(NETWORK_RANGE).subnet_of, subnets))


def _options(network: Fields) -> Fields:
    return _fields(network.get("driver_opts"), "driver_opts")


def _version(config: Fields) -> Fields:
    """Return the field `version`, which Compose 1 requires to match in all files of a project."""
    version = _text(config, "version")
    if version and not re.fullmatch(r"[23](\.\d{1,2})?", version):
        raise ComposeError("has a file format version other than 2 or 3, the only ones with networks")
    return {"version": version} if version else {}


def _obstacles(network: Fields, pinned: list[str]) -> Iterator[str]:
    """Yield the settings of a network that the driver does not support."""
    driver, ipam = _text(network, "driver"), _fields(network.get("ipam"), "ipam")
    if driver not in (*BRIDGE, NAMED_DRIVER):
        yield f"it has the driver {driver}"
    options = (f"{key}={value}".lower() for key, value in _options(network).items())
    if not all(option.startswith(OWN_OPTIONS) or IGNORED_OPTIONS.fullmatch(option) for option in options):
        yield "it has driver_opts that may restrict access"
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


def _external_name(key: str, network: Fields) -> str:
    """Return Docker's name for an external network; empty for one of the project."""
    external, name = network.get("external"), _text(network, "name") or key
    if isinstance(external, dict):
        return _text(external, "name") or name
    return name if _flag(network, "external") else ""


def _external_notes(key: str, name: str, pinned: list[str]) -> Iterator[str]:
    if name in BUILTIN_NETWORKS:
        yield f"network {key} is not converted: it is Docker's own network {name}"
    elif pinned and name != DOCKER_NETWORK:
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
