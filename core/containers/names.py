"""Derives the DNS names of a container from its description. The Docker proxy and the Podman plugin use it too.

As on Docker's own networks, a container can be resolved by its container name, hostname, Compose service and aliases.
The names are registered in weavenet's DNS domain, by default `weave.local`. On a network that spans hosts by name, they
are instead qualified with that network.

In all functions, `domain` is that DNS domain.
"""

import hashlib
import re
from collections.abc import Collection, Iterable

from core.defaults import SHORT_ID_SIZE
lazy from core.containers.description import Description

GENERATED = re.compile("[0-9a-f]{12}")
"""A hostname that Docker derived from an ID. Tools that recreate a container copy it from the old one."""
TEMPORARY = re.compile("[0-9a-f]{12}_.+")
"""The name that Compose gives a container while it recreates it. An existing container may have it as its hostname."""
LABEL = re.compile("[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?")


def dns_names(
    container: Description, domain: str, *, aliases: Collection[str] = (), derived_name: str | None = None
) -> tuple[str, ...]:
    """Return the absolute DNS names of a container. Reverse lookups return the first.

    A user can put containers into a group by giving them a subdomain of `domain`, such as `shop.weave.local`. Their
    hostnames, services and aliases are then registered only in that subdomain, so a lookup of `db` never falls through
    to another group's database. The container name, which is unique on its host, is registered directly under `domain`.

    `aliases` are those on the network. `derived_name` replaces the container's name; it is the result of
    `--hostname-match` or `--hostname-from-label`.
    """
    domain = domain.rstrip(".")
    name = container.name
    short = name if derived_name is None else derived_name
    hostname, group = _user_hostname(container), _group(container, domain)
    fqdn = _fqdn(container)
    names = []
    if _is_within(fqdn, domain) and not container.hostname.is_from_proxy:
        names.append(fqdn)
    elif hostname and "." not in fqdn and not container.hostname.equals_hosts:
        names.append(f"{hostname}.{domain}")
    if short and (not hostname or short != name):
        # The short name replaces a hostname, and other groups may use the same one.
        names.append(_completed(short, group, domain))
    if name and short == name:
        names.append(_completed(name, domain, domain))
    if service_name(container, aliases):
        names.append(f"{container.service}.{group}")
    # The runtimes add these to the aliases themselves.
    implied = (name, container.hostname.name, container.id[:SHORT_ID_SIZE])
    names += [alias.rstrip(".") if "." in alias else f"{alias}.{group}" for alias in aliases if alias not in implied]
    if _has_generated_hostname(container, domain):
        names.append(f"{container.hostname.name}.{domain}")
    return tuple(dict.fromkeys(f"{candidate}." for candidate in names if _is_within(candidate, domain)))


def project_names(container: Description, domain: str, aliases: Iterable[str]) -> tuple[str, ...]:
    """Return the absolute names with dots outside `domain`, which Docker resolves on the container's own host.

    They may be public names, so on other hosts only the containers of the same Compose project resolve them.
    """
    names = (name.rstrip(".") for name in (*aliases, _user_hostname(container))) if container.project else ()
    return tuple(dict.fromkeys(f"{name}." for name in names if "." in name and not _is_within(f".{name}.", domain)))


def network_names(container: Description, network: str, aliases: Collection[str]) -> tuple[str, ...]:
    """Return a container's names on a named network, as `NAME.NETWORK.`. Reverse lookups return the first."""
    hostname = "" if container.hostname.is_from_host else container.hostname.name
    given = (
        container.name,
        service_name(container, aliases, network),
        *aliases,
        hostname,
        container.id[:SHORT_ID_SIZE],
    )
    names = (name.rstrip(".") for name in given)
    return tuple(dict.fromkeys(f"{name}.{network_label(network)}." for name in names if name))


def service_name(container: Description, aliases: Collection[str], network: str = "") -> str:
    """Return a container's Compose service if that is one of its names on a network. An empty network is `weave`.

    As in Docker, that needs an alias, which `use_service_name_alias: false` and `docker network connect` omit. There
    are two exceptions, if Compose has set no aliases at all: the proxy attaches containers to `weave` without any, and
    Compose drops them when it replaces one of the project's own networks.
    """
    if container.service in aliases:
        return container.service
    final_name = container.name.partition("_")[2] if TEMPORARY.fullmatch(container.name) else container.name
    has_aliases_of_compose = final_name in aliases
    is_exception = not network or network.startswith(f"{container.project}_")
    return container.service if is_exception and not has_aliases_of_compose else ""


def network_label(network: str) -> str:
    """Return the DNS label of a named network: its name, unless that is no label in lower case."""
    if LABEL.fullmatch(network):
        return network
    digest = hashlib.sha256(network.encode(errors="replace")).hexdigest()[:8]
    return f"{re.sub('[^a-z0-9]', '_', network.lower())[:54]}-{digest}"


def needed_names(container: Description, domain: str) -> tuple[str, ...]:
    """Return the names of the services that a container depends on, absolute and in lower case."""
    return tuple(dict.fromkeys(f"{service}.{domain}".lower() for service in container.depends_on if container.project))


def reserved_names(container: Description, domain: str, aliases: Collection[str] = ()) -> tuple[str, ...]:
    """Return the names of a container's service and those in its group, absolute and in lower case.

    While the container is stopped, they must not resolve to the containers of another project or group.
    """
    group, service = group_of(container, domain), container.service
    own = f"{service}.{group or domain}".lower()
    names = (name.lower() for name in dns_names(container, domain, aliases=aliases))
    return tuple(dict.fromkeys(name for name in names if name == own or (group and _is_within(name, group))))


def group_of(container: Description, domain: str) -> str:
    """Return a container's DNS group, absolute and in lower case; empty if it is in none."""
    domain = domain.rstrip(".")
    group = _group(container, domain)
    return "" if group == domain else f"{group.lower()}."


def has_shared_hostname(container: Description, domain: str) -> bool:
    """Return whether the user has set a hostname in our domain, which several containers may have on purpose."""
    domain = domain.rstrip(".")
    return bool(_user_hostname(container)) and _is_within(_fqdn(container), domain)


def _user_hostname(container: Description) -> str:
    """Return the hostname that the user has set; empty if it comes from Docker, the proxy or the host."""
    if (
        container.hostname.is_from_host
        or GENERATED.fullmatch(container.hostname.name)
        or container.hostname.is_from_proxy
    ):
        return ""
    return container.hostname.name.strip(".")


def _has_generated_hostname(container: Description, domain: str) -> bool:
    """Return whether the hostname was derived from an ID, and `hostname -f` does not put it into another domain."""
    hostname, own = container.hostname.name, container.hostname.domain.strip(".")
    if container.hostname.is_from_host or not _is_within(f"x.{own or domain}", domain):
        return False
    return bool(GENERATED.fullmatch(hostname) or (TEMPORARY.fullmatch(hostname) and container.hostname.is_from_proxy))


def _group(container: Description, domain: str) -> str:
    """Return the subdomain that the user has put a container into; `domain` if there is none."""
    own = container.hostname.domain.strip(".")
    if not _is_within(own, domain) and _user_hostname(container):
        own = _fqdn(container).partition(".")[2]
    return own if _is_within(own, domain) else domain


def _fqdn(container: Description) -> str:
    return f"{container.hostname.name}.{container.hostname.domain}".strip(".")


def _completed(name: str, suffix: str, domain: str) -> str:
    return name if _is_within(name, domain) else f"{name}.{suffix}"


def _is_within(name: str, domain: str) -> bool:
    return name.lower().endswith(f".{domain.lower()}")
