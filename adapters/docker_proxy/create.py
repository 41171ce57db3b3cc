"""Rewrites the request that creates a container through the proxy. Pure functions from text to text.

The container's entrypoint gets our shim in front, and a mount that contains the shim. The container's name becomes its
host name. `user_settings.py` marks all that. Containers on a network other than Docker's default one, and those with
`WEAVE_CIDR=none`, are not changed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from adapters.docker_proxy.json_edit import DocumentError, JsonEdit
from adapters.docker_proxy.user_settings import mark, members_of
from adapters.shared.dns.container_resolv_conf import name_servers
from adapters.shared.docker.dns_names import GENERATED, MARK, ONE_OFF, dns_names, name_of
from adapters.shared.docker.proxy import MOUNT, NO_WAIT, SHIM, WAIT, WAIT_NO_MULTICAST
from adapters.shared.options.docker_proxy import ProxyOptions

VARIABLE = "WEAVE_CIDR="
HOSTNAME_SIZE_MAX = 64
"""Bytes with the domain: what Linux takes for a host name."""
NAME_SIZE_MAX = 1024
"""Bytes of a name that a regular expression is tried on."""
NETWORKS = ("", "none", "default", "bridge")


@dataclass(frozen=True, slots=True)
class ImageSettings:
    """Settings that a container gets from its image."""

    entrypoint: tuple[str, ...]
    """First words."""
    command: tuple[str, ...]
    """The words after them."""
    environment: tuple[str, ...]
    """`NAME=VALUE`."""


@dataclass(frozen=True, slots=True)
class HostSettings:
    """Settings that a new container gets from the host."""

    name_server: str
    """The address to put into the container's settings; as a rule empty, for none."""
    search: tuple[str, ...] = ()
    """Domains that the host completes names with."""
    remaps_users: bool = False
    """Root in containers is not the host's root, and may not set a domain name: Docker refuses to start such a one."""


def wanted_addresses(network: str, environment: Sequence[str], *, by_default: bool) -> tuple[str, ...] | None:
    """Return what a container wants of the network, in the words of `weave attach`; None to be left alone.

    `by_default` says whether those that do not say are put on it.
    """
    if network not in NETWORKS:
        return None
    text = next((item.removeprefix(VARIABLE) for item in environment if item.startswith(VARIABLE)), None)
    if text == "none":
        return None
    if text is None and not by_default:
        return None
    return tuple((text or "").split()) or ("net:default",)


def environment_of(own: object, image: Sequence[str]) -> tuple[str, ...]:
    """Return a container's environment: what it was given first, then its image's."""
    return (*(str(item) for item in own or ()), *image) if isinstance(own, list | None) else tuple(image)


def rewrite(
    body: JsonEdit,
    query: Mapping[str, Sequence[str]],
    image: ImageSettings,
    options: ProxyOptions,
    around: HostSettings,
) -> tuple[str, ...] | None:
    """Change a request to create a container.

    Returns the addresses it will get; None if it is left alone. Raises: DocumentError for values that Docker refuses.
    """
    host = body.part("HostConfig")
    environment = environment_of(body.get("Env"), image.environment)
    network = str(host.get("NetworkMode") or "")
    addresses = wanted_addresses(network, environment, by_default=options.default_ipalloc)
    entrypoint, command = _program(body, image)
    if addresses is None or not (entrypoint or command):
        if body.get("Entrypoint") is None and image.entrypoint[:1] == (SHIM,):
            # An image made of a container on the network: this one has nothing to wait for, and no mount with the shim.
            body.set("Entrypoint", list(entrypoint[1:]))
            body.set("Cmd", list(command))
        return None
    before = members_of(body, host)
    _mount(host, shim_directory(options))
    if not entrypoint or entrypoint[0] != SHIM:
        body.set("Entrypoint", [SHIM, *entrypoint])
    if command != (_words(body, "Cmd") or ()):
        body.set("Cmd", list(command))
    if not options.without_dns and options.dns_domain:
        _set_name(body, host, query, options, around)
        if around.name_server:
            host.set("Dns", name_servers(_texts(host, "Dns"), around.name_server))
            if not _texts(host, "DnsSearch"):
                host.set("DnsSearch", searched(body, options.dns_domain, around.search))
    mark(body, host, before)
    body.set("HostConfig", host)
    return addresses


def rewrite_start(body: JsonEdit, options: ProxyOptions, dns: str) -> None:
    """Change a request to start a container that brings host settings along, as clients up to API 1.23 may.

    They replace those of its creation, the shim's mount with them; who comes to another network by them has nothing to
    wait for. Raises: DocumentError for what Docker refuses.
    """
    host = body.part("HostConfig") if body.get("HostConfig") is not None else body
    is_left_alone = str(host.get("NetworkMode") or "") not in NETWORKS
    _mount(host, f"{options.shim}/{NO_WAIT}" if is_left_alone else shim_directory(options))
    if not is_left_alone and not options.without_dns and options.dns_domain and dns:
        host.set("Dns", name_servers(_texts(host, "Dns"), dns))
    if host is not body:
        body.set("HostConfig", host)


def _mount(host: JsonEdit, shim: str) -> None:
    binds = [item for item in _texts(host, "Binds") if _destination(item) != MOUNT]
    # With SELinux no container may run what has no label for containers; elsewhere `z` means nothing.
    host.set("Binds", [*binds, f"{shim}:{MOUNT}:ro,z"])


def _program(body: JsonEdit, image: ImageSettings) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return first words and the words after them, of the request and its image as Docker merges them."""
    entrypoint, command = _words(body, "Entrypoint"), _words(body, "Cmd") or ()
    if entrypoint:
        # An empty word takes the image's entrypoint away, and its command with it.
        return (() if entrypoint == ("",) else entrypoint), command
    return image.entrypoint if entrypoint is None else (), command or image.command


def shim_directory(options: ProxyOptions) -> str:
    """Return the directory that containers mount."""
    return f"{options.shim}/{WAIT if options.multicast_route else WAIT_NO_MULTICAST}"


def hostname_of(name: str, options: ProxyOptions) -> str:
    """Return the host name for a container's name: matches are replaced as Go's `ReplaceAllString` does."""
    parts, at, last_end = [], 0, -1
    for found in re.finditer(options.hostname_match, name[:NAME_SIZE_MAX]):
        if found.start() == found.end() == last_end:
            # Go does not see a match of nothing right behind another one; Python does.
            continue
        parts += [name[at : found.start()], _expanded(options.hostname_replacement, found)]
        at = last_end = found.end()
    return "".join((*parts, name[at:]))


def _expanded(template: str, found: re.Match[str]) -> str:
    def value(reference: re.Match[str]) -> str:
        if reference[0] == "$$":
            return "$"
        name = reference[1] or reference[2]
        try:
            return found[int(name) if name.isdigit() else name] or ""
        except (IndexError, ValueError):
            return ""

    return re.sub(r"\$\$|\$\{(\w+)\}|\$(\w+)", value, template)


def _set_name(
    body: JsonEdit, host: JsonEdit, query: Mapping[str, Sequence[str]], options: ProxyOptions, around: HostSettings
) -> None:
    """Give a container a host name, unless it has one. A domain of the user's stays."""
    if body.get("Hostname") and not GENERATED.fullmatch(str(body.get("Hostname"))):
        return
    labels = body.get("Labels")
    name = _labelled_name(labels, options)
    is_labelled = bool(name)
    name = hostname_of(name or "".join(query.get("name", ())[:1]).removeprefix("/"), options)
    domain = options.dns_domain.removesuffix(".")
    if not name or len(name) + 1 + len(domain) > HOSTNAME_SIZE_MAX:
        return
    for key, value in _host_names(body, host, name, domain, around).items():
        body.set(key, value)
    if not is_labelled and isinstance(labels, dict | None):
        body.set("Labels", {**(labels or {}), MARK: name})


def _labelled_name(labels: object, options: ProxyOptions) -> str:
    """Return the name in the label of `--hostname-from-label`; empty for none."""
    if options.hostname_label and isinstance(labels, dict) and labels.get(ONE_OFF) != "True":
        return str(labels.get(options.hostname_label) or "")
    return ""


def _host_names(body: JsonEdit, host: JsonEdit, name: str, domain: str, around: HostSettings) -> dict[str, str]:
    """Return the members that give a container its host name, as far as Docker takes them."""
    if host.get("UTSMode") == "host":
        return {}
    if body.get("Domainname"):
        return {"Hostname": name}
    if around.remaps_users and host.get("UsernsMode") != "host":
        return {"Hostname": f"{name}.{domain}"}
    return {"Hostname": name, "Domainname": domain}


def searched(body: JsonEdit | Mapping[str, Any], domain: str, host_s: Sequence[str]) -> list[str]:
    """Return the domains that a container completes names with: its own, ours, and those of the host.

    Docker before 18.09 put the domain into the host name, where glibc finds it, if `resolv.conf` names none; musl and
    Go do not look there.
    """
    hostname = str(body.get("Hostname") or "")
    own = f"{hostname}.{body.get('Domainname') or ''}".strip(".").partition(".")[2]
    if own and f".{own}.".endswith(f".{domain}"):
        return list(dict.fromkeys((f"{own}.", domain, *host_s)))
    return list(dict.fromkeys((domain, *(host_s or filter(None, [hostname.partition(".")[2]])))))


def _destination(bind: str) -> str:
    parts = bind.split(":")
    return parts[1].rstrip("/") if len(parts) > 1 else parts[0].rstrip("/")


def _words(body: JsonEdit, name: str) -> tuple[str, ...] | None:
    value = body.get(name)
    if value is None:
        return None
    return (value,) if isinstance(value, str) else _strings(name, value)


def _texts(body: JsonEdit, name: str) -> tuple[str, ...]:
    return _strings(name, body.get(name) or [])


def _strings(name: str, value: Any) -> tuple[str, ...]:  # whatever JSON there was
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise DocumentError(f"{name} is not a list of strings")
    return tuple(value)


def names_of(found: Mapping[str, Any], options: ProxyOptions) -> tuple[str, ...]:
    """Return the DNS names of a container under the proxy's options. `found` is the daemon's description."""
    if options.without_dns or not options.dns_domain:
        return ()
    name = _labelled_name(found["Config"].get("Labels"), options) or name_of(found)
    return dns_names(found, options.dns_domain, derived_name=hostname_of(name, options))


def has_shim(found: Mapping[str, Any]) -> bool:
    """Say whether a container waits for the network before its program runs."""
    return bool((found["Config"].get("Entrypoint") or [""])[0] == SHIM)
