"""Rewrites container create requests that pass through the proxy. Pure functions.

The shim, a program that delays the container's start until its interface is ready, is prepended to the entrypoint and
bind-mounted into the container, and the container's name becomes its hostname. `user_settings.py` records these changes
in a label. Containers on user-defined networks, and those with `WEAVE_CIDR=none`, are left unchanged.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from adapters.docker_proxy.json_edit import DocumentError, JsonEdit
from adapters.docker_proxy.user_settings import mark, members_of
from adapters.shared.dns.container_resolv_conf import dns_servers
from adapters.shared.docker.container import ONE_OFF, DockerContainer
from adapters.shared.docker.describer import MARK, named
from adapters.shared.docker.proxy import MOUNT, NO_WAIT, SHIM, WAIT, WAIT_NO_MULTICAST
from adapters.shared.options.docker_proxy import ProxyOptions
from core.containers.names import GENERATED, dns_names

VARIABLE = "WEAVE_CIDR="
HOSTNAME_SIZE_MAX = 64
"""Linux's limit for a hostname, in bytes, including the domain."""
NAME_SIZE_MAX = 1024
"""The longest prefix of a container name that `--hostname-match` is applied to."""
TEMPORARY = re.compile("^[0-9a-f]{12}_(?=.)")
"""The prefix of the name that Compose gives a new container until it has removed the old one."""
NETWORKS = ("", "none", "default", "bridge")


@dataclass(frozen=True, slots=True)
class ImageSettings:
    """Settings that a container gets from its image."""

    entrypoint: tuple[str, ...]
    """The image's ENTRYPOINT."""
    command: tuple[str, ...]
    """The image's CMD."""
    environment: tuple[str, ...]
    """`NAME=VALUE`."""


@dataclass(frozen=True, slots=True)
class HostSettings:
    """Settings that a new container gets from the host."""

    dns_server: str
    """The DNS server for `HostConfig.Dns`. Usually empty, because `resolv.conf` is rewritten instead."""
    search: tuple[str, ...] = ()
    """The host's search domains."""
    remaps_users: bool = False
    """The daemon uses user namespaces, so Docker refuses to start a container that sets a domain name."""


def wanted_addresses(network: str, environment: Sequence[str], *, by_default: bool) -> tuple[str, ...] | None:
    """Return a container's address requests in the syntax of `weave attach`; None if it must not be attached.

    `by_default` selects whether containers without `WEAVE_CIDR` are attached.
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
    """Return a container's environment: its own variables first, then its image's."""
    return (*(str(item) for item in own or ()), *image) if isinstance(own, list | None) else tuple(image)


def rewrite(
    body: JsonEdit,
    query: Mapping[str, Sequence[str]],
    image: ImageSettings,
    options: ProxyOptions,
    host_settings: HostSettings,
) -> tuple[str, ...] | None:
    """Rewrite a container create request in place.

    Returns its address requests; None if it will not be attached. Raises: DocumentError for values that Docker refuses.
    """
    host = body.part("HostConfig")
    environment = environment_of(body.get("Env"), image.environment)
    network = str(host.get("NetworkMode") or "")
    addresses = wanted_addresses(network, environment, by_default=options.default_ipalloc)
    entrypoint, command = _entrypoint_and_command(body, image)
    if addresses is None or not (entrypoint or command):
        if body.get("Entrypoint") is None and image.entrypoint[:1] == (SHIM,):
            # The image was committed from an attached container. Remove the shim, which will not be mounted.
            body.set("Entrypoint", list(entrypoint[1:]))
            body.set("Cmd", list(command))
        return None
    before = members_of(body, host)
    _mount(host, shim_directory(options))
    if not entrypoint or entrypoint[0] != SHIM:
        body.set("Entrypoint", [SHIM, *entrypoint])
    if command != (_argv(body, "Cmd") or ()):
        body.set("Cmd", list(command))
    if not options.without_dns and options.dns_domain:
        _set_name(body, host, query, options, host_settings)
        if host_settings.dns_server:
            host.set("Dns", dns_servers(_string_list(host, "Dns"), host_settings.dns_server))
            if not _string_list(host, "DnsSearch"):
                hostname, domainname = (str(body.get(key) or "") for key in ("Hostname", "Domainname"))
                host.set("DnsSearch", searched(hostname, domainname, options.dns_domain, host_settings.search))
    mark(body, host, before)
    body.set("HostConfig", host)
    return addresses


def rewrite_start(body: JsonEdit, options: ProxyOptions, dns: str) -> None:
    """Rewrite a start request that includes a HostConfig, as API versions up to 1.23 allow.

    That replaces the HostConfig from creation, including the shim's mount. If it moves the container to another
    network, the shim must not wait. Raises: DocumentError for what Docker refuses.
    """
    host = body.part("HostConfig") if body.get("HostConfig") is not None else body
    is_unmanaged = str(host.get("NetworkMode") or "") not in NETWORKS
    _mount(host, f"{options.shim}/{NO_WAIT}" if is_unmanaged else shim_directory(options))
    if not is_unmanaged and not options.without_dns and options.dns_domain and dns:
        host.set("Dns", dns_servers(_string_list(host, "Dns"), dns))
    if host is not body:
        body.set("HostConfig", host)


def _mount(host: JsonEdit, shim: str) -> None:
    binds = [item for item in _string_list(host, "Binds") if _destination(item) != MOUNT]
    # With SELinux, containers can execute only files with a container label. Elsewhere `z` has no effect.
    host.set("Binds", [*binds, f"{shim}:{MOUNT}:ro,z"])


def _entrypoint_and_command(body: JsonEdit, image: ImageSettings) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the entrypoint and the command, merging the request and its image as Docker does."""
    entrypoint, command = _argv(body, "Entrypoint"), _argv(body, "Cmd") or ()
    if entrypoint:
        # An empty string clears the image's entrypoint, and also its command.
        return (() if entrypoint == ("",) else entrypoint), command
    return image.entrypoint if entrypoint is None else (), command or image.command


def shim_directory(options: ProxyOptions) -> str:
    """Return the shim directory that containers mount."""
    return f"{options.shim}/{WAIT if options.multicast_route else WAIT_NO_MULTICAST}"


def hostname_of(name: str, options: ProxyOptions) -> str:
    """Return the host name for a container's name: matches are replaced as Go's `ReplaceAllString` does."""
    parts, at, last_end = [], 0, -1
    for match in re.finditer(options.hostname_match, name[:NAME_SIZE_MAX]):
        if match.start() == match.end() == last_end:
            # Unlike Python, Go ignores an empty match directly after another match.
            continue
        parts += [name[at : match.start()], _expanded(options.hostname_replacement, match)]
        at = last_end = match.end()
    return "".join((*parts, name[at:]))


def _expanded(template: str, match: re.Match[str]) -> str:
    def value(reference: re.Match[str]) -> str:
        if reference[0] == "$$":
            return "$"
        name = reference[1] or reference[2]
        try:
            return match[int(name) if name.isdigit() else name] or ""
        except IndexError, ValueError:
            return ""

    return re.sub(r"\$\$|\$\{(\w+)\}|\$(\w+)", value, template)


def _set_name(
    body: JsonEdit,
    host: JsonEdit,
    query: Mapping[str, Sequence[str]],
    options: ProxyOptions,
    host_settings: HostSettings,
) -> None:
    """Set a container's hostname, unless it has one. A user-defined domain is kept."""
    if body.get("Hostname") and not GENERATED.fullmatch(str(body.get("Hostname"))):
        return
    labels = body.get("Labels")
    name = _labelled_name(labels, options)
    is_labelled = bool(name)
    name = hostname_of(name or TEMPORARY.sub("", "".join(query.get("name", ())[:1]).removeprefix("/")), options)
    domain = options.dns_domain.removesuffix(".")
    if not name or len(name) + 1 + len(domain) > HOSTNAME_SIZE_MAX:
        return
    for key, value in _host_names(body, host, name, domain, host_settings).items():
        body.set(key, value)
    if not is_labelled and isinstance(labels, dict | None):
        body.set("Labels", {**(labels or {}), MARK: name})


def _labelled_name(labels: object, options: ProxyOptions) -> str:
    """Return the name in the label of `--hostname-from-label`; empty for none."""
    if options.hostname_label and isinstance(labels, dict) and labels.get(ONE_OFF) != "True":
        return str(labels.get(options.hostname_label) or "")
    return ""


def _host_names(body: JsonEdit, host: JsonEdit, name: str, domain: str, host_settings: HostSettings) -> dict[str, str]:
    """Return the fields that set a container's hostname, limited to those that Docker accepts for it."""
    if host.get("UTSMode") == "host":
        return {}
    if body.get("Domainname"):
        return {"Hostname": name}
    if host_settings.remaps_users and host.get("UsernsMode") != "host":
        return {"Hostname": f"{name}.{domain}"}
    return {"Hostname": name, "Domainname": domain}


def searched(hostname: str, domainname: str, domain: str, host_domains: Sequence[str]) -> list[str]:
    """Return a container's search domains: its own, ours, and the host's.

    Docker before 18.09 put the domain into the hostname. glibc falls back to that if `resolv.conf` has no search
    domain, but musl and Go do not.
    """
    own = f"{hostname}.{domainname}".strip(".").partition(".")[2]
    if own and f".{own}.".endswith(f".{domain}"):
        return list(dict.fromkeys((f"{own}.", domain, *host_domains)))
    return list(dict.fromkeys((domain, *(host_domains or filter(None, [hostname.partition(".")[2]])))))


def _destination(bind: str) -> str:
    parts = bind.split(":")
    return parts[1].rstrip("/") if len(parts) > 1 else parts[0].rstrip("/")


def _argv(body: JsonEdit, name: str) -> tuple[str, ...] | None:
    value = body.get(name)
    if value is None:
        return None
    return (value,) if isinstance(value, str) else _strings(name, value)


def _string_list(body: JsonEdit, name: str) -> tuple[str, ...]:
    return _strings(name, body.get(name) or [])


def _strings(name: str, value: Any) -> tuple[str, ...]:  # arbitrary JSON
    if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
        raise DocumentError(f"{name} is not a list of strings")
    return tuple(value)


def names_of(inspected: DockerContainer, options: ProxyOptions) -> tuple[str, ...]:
    """Return the DNS names of a container under the proxy's options."""
    if options.without_dns or not options.dns_domain:
        return ()
    name = _labelled_name(inspected.labels, options) or inspected.name
    return dns_names(named(inspected, options.dns_domain), options.dns_domain, derived_name=hostname_of(name, options))


def has_shim(inspected: DockerContainer) -> bool:
    """Return whether a container's entrypoint is the shim, which waits for the network."""
    return inspected.entrypoint[:1] == (SHIM,)
