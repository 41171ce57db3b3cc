"""The options of the Docker proxy, as one value that the agent also passes to the proxy's process."""

from __future__ import annotations

import argparse
import json
import os
import re
import stat
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from adapters.shared import saved_config
from adapters.shared.docker.tls import Tls, of_client, running_daemon
from adapters.shared.options.values import docker_bridge
from core.defaults import DOCKER_ADDRESS

SOCKET = "weave.sock"
TCP_DEFAULT = "tcp://127.0.0.1:12375"
"""Where the proxy listens if the daemon is on TCP."""
TLS_FILES = ("tlscacert", "tlscert", "tlskey")


class OptionsError(Exception):
    """The options make no sense; the text says why."""


@dataclass(frozen=True, slots=True)
class ProxyOptions:
    """Everything the proxy is told."""

    docker: str
    """The daemon: `unix://PATH` or `tcp://HOST:PORT`."""
    listen: tuple[str, ...]
    """Where clients come: the same two forms. Nowhere if containers are watched only."""
    control: str
    """The agent's socket."""
    shim: str
    """Directory that the shim is kept in; containers that restart at boot need it, so it is not a temporary one."""
    bridge: str
    """Docker's own bridge: the host, as containers see it."""
    dns_domain: str
    """With the dot at its end; empty if the agent serves no names."""
    without_dns: bool
    """Leave names and name servers of containers alone."""
    multicast_route: bool
    """Multicast leaves containers by the network."""
    rewrite_hosts: bool
    """Write the hosts files of containers."""
    default_ipalloc: bool
    """Attach containers that do not ask for it."""
    rewrite_inspect: bool
    """Show weave's addresses in `docker inspect`."""
    hostname_label: str
    """Label that holds a container's host name; empty for none."""
    hostname_match: str
    """Regular expression over a container's name."""
    hostname_replacement: str
    """What the host name is made of, with `$1` and `${name}`."""
    tls: tuple[str, str, str] | None
    """Files with the authorities', own certificate, and own key, for TCP; None for no TLS."""
    tls_verify: bool
    """Clients need a certificate of those authorities."""
    docker_tls: tuple[str, str, str] | None
    """The same files, for a daemon on TCP; an own certificate and key may be missing."""
    docker_tls_verify: bool
    """The daemon needs a certificate of those authorities, made out to the host in its address."""
    log_level: str = "info"
    """Of the least important lines that are logged."""
    all_containers: bool = False
    """Also attach containers on Docker's default bridge that were not created through the proxy."""
    detects_tls: bool = False
    """`tls` is copied from the daemon, because no option sets it."""

    def to_text(self) -> str:
        """Return a text for `from_text`."""
        return json.dumps(asdict(self))


def from_text(text: str) -> ProxyOptions:
    """Read what `to_text` has written."""
    values = json.loads(text)
    values["listen"] = tuple(values["listen"])
    for name in ("tls", "docker_tls"):
        values[name] = None if values[name] is None else tuple(values[name])
    return ProxyOptions(**values)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the proxy's options to those of `weave launch`."""
    add = parser.add_argument
    add("--proxy", choices=("true", "false"), help="run the Docker API proxy (true if Docker is running)")
    add("--all-containers", action="store_true", help="also attach Docker containers that bypass the proxy")
    add(
        "-H",
        dest="proxy_listen",
        action="append",
        metavar="ADDRESS",
        help="address that the proxy listens on (weave.sock; 127.0.0.1:12375 if the daemon is on TCP)",
    )
    add(
        "--docker-api",
        metavar="ADDRESS",
        help=f"address of the Docker daemon, empty for none ({DOCKER_ADDRESS}, or DOCKER_HOST)",
    )
    add("--docker-bridge", metavar="NAME", help="Docker's default bridge (docker0, or DOCKER_BRIDGE)")
    add("--no-multicast-route", action="store_true", help="do not add a multicast route to containers")
    add("--no-rewrite-hosts", action="store_true", help="do not change /etc/hosts of containers")
    add("--no-default-ipalloc", action="store_true", help="attach only containers that set WEAVE_CIDR")
    add("--rewrite-inspect", action="store_true", help="show weave addresses in `docker inspect`")
    add("--hostname-from-label", metavar="LABEL", default="", help="take a container's host name from this label")
    add(
        "--hostname-match",
        metavar="REGEXP",
        default="(.*)",
        help="part of a container's name that becomes its host name ((.*))",
    )
    add(
        "--hostname-replacement", metavar="TEXT", default="$1", help="template for the host name, using that match ($1)"
    )
    for flag in ("tls", "tlsverify", "no-detect-tls"):
        add(f"--{flag}", action="store_true", help=argparse.SUPPRESS)
    for name in TLS_FILES:
        add(f"--{name}", metavar="FILE", default="", help=argparse.SUPPRESS)


def normalised(argv: list[str]) -> list[str]:
    """Return words in which flags that stand alone do not take the next word for their value."""
    flags = {"--proxy": "--proxy=true", "-proxy": "--proxy=true", "--plugin": "--plugin=true"}
    return [flags.get(word, word) for word in argv]


def read_options(
    asked: argparse.Namespace, env: Mapping[str, str], *, runtime: Path, data: Path, domain: str
) -> ProxyOptions | None:
    """Return the options of the proxy; None if there is nothing to do with Docker. Raises: OptionsError."""
    socket = f"unix://{runtime / SOCKET}"
    docker = daemon(asked, env, runtime)
    if not docker and asked.all_containers:
        raise OptionsError("--all-containers requires Docker: remove --docker-api=")
    if not docker:
        return None
    has_proxy = asked.proxy != "false"
    is_insisted = bool(asked.proxy or asked.proxy_listen) if has_proxy else asked.docker_api is not None
    is_insisted = is_insisted or asked.all_containers
    if not is_insisted and not is_there(docker):
        return None
    for address in (docker, *(asked.proxy_listen or ())):
        _check(address)
    try:
        re.compile(asked.hostname_match)
    except re.error as error:
        raise OptionsError(f"Incorrect hostname match '{asked.hostname_match}': {error}") from error
    typed = tuple(dict.fromkeys(asked.proxy_listen or ())) if has_proxy else ()
    uses_tcp = any(address.startswith("tcp://") for address in (docker, *typed))
    detects_tls = uses_tcp and not (asked.tls or asked.tlsverify or asked.no_detect_tls)
    own = _detected_tls(data) if detects_tls else _tls(asked)
    try:
        client = _tls_of_client(env) if docker.startswith("tcp://") else None
    except OptionsError:
        if has_proxy or is_insisted:
            raise
        # The variables are meant for clients, and nobody has asked for anything to do with Docker.
        return None
    if own is not None and client is not None and client.is_mutual and not asked.tlsverify:
        # Clients prove themselves to the proxy as they would to the daemon.
        own = Tls((client.files[0], *own.files[1:]), is_verifying=True)
    # Without a certificate the proxy cannot ask its clients for theirs. A socket of its own is for root only.
    is_local = docker.startswith("unix://") or (client is not None and own is None)
    listen = (typed or (socket if is_local else TCP_DEFAULT,)) if has_proxy else ()
    to_daemon = (client or own) if docker.startswith("tcp://") else None
    return ProxyOptions(
        docker=docker,
        listen=listen,
        control=str(runtime / "control.sock"),
        shim=str(data / "shim"),
        bridge=docker_bridge(asked, env),
        dns_domain="" if asked.no_dns else domain,
        without_dns=asked.without_dns,
        multicast_route=not asked.no_multicast_route,
        rewrite_hosts=not asked.no_rewrite_hosts,
        default_ipalloc=not asked.no_default_ipalloc,
        rewrite_inspect=asked.rewrite_inspect,
        hostname_label=asked.hostname_from_label,
        hostname_match=asked.hostname_match,
        hostname_replacement=asked.hostname_replacement,
        tls=None if own is None else own.files,
        tls_verify=own is not None and own.is_verifying,
        docker_tls=None if to_daemon is None else to_daemon.files,
        docker_tls_verify=to_daemon is not None and to_daemon.is_verifying,
        all_containers=asked.all_containers,
        detects_tls=detects_tls,
    )


def daemon(asked: argparse.Namespace, env: Mapping[str, str], runtime: Path) -> str:
    """Return where the daemon is; empty for none."""
    if asked.docker_api is not None:
        return str(asked.docker_api)
    # With `eval $(weave env)` in force, a client's daemon is the proxy itself.
    own = (f"unix://{runtime / SOCKET}", TCP_DEFAULT)
    client = env.get("DOCKER_HOST", "")
    client = env.get("ORIG_DOCKER_HOST", "") if client in own else client
    return DOCKER_ADDRESS if client in ("", *own) else client


def is_there(docker: str) -> bool:
    """Say whether a daemon's socket exists; of one elsewhere that is taken for granted."""
    if not docker.startswith("unix://"):
        # Others, as ssh://, are for clients only.
        return docker.startswith("tcp://")
    try:
        return stat.S_ISSOCK(os.stat(docker.removeprefix("unix://")).st_mode)
    except OSError:
        return False


def _check(address: str) -> None:
    kind, separator, rest = address.partition("://")
    if kind == "unix" and separator:
        if not rest.startswith("/"):
            raise OptionsError("When launching the proxy, unix sockets must be specified as an absolute path.")
        return
    if kind != "tcp" or not rest.rpartition(":")[2].isdigit() or int(rest.rpartition(":")[2]) > 65_535:
        raise OptionsError(f"{address} is neither unix:///PATH nor tcp://HOST:PORT")


def _detected_tls(data: Path) -> Tls | None:
    """Return the TLS settings of the daemon, or its saved ones if it is not running, as at boot."""
    running = running_daemon()
    return saved_config.docker_tls(data) if running is None else running.tls


def _tls(asked: argparse.Namespace) -> Tls | None:
    """Return the TLS settings in the options. Raises: OptionsError."""
    if not asked.tls and not asked.tlsverify:
        return None
    files = {name: getattr(asked, name) for name in TLS_FILES}
    for name, file in files.items():
        if not file and (name != "tlscacert" or asked.tlsverify):
            raise OptionsError(f"--{name} is needed for TLS")
        if file and not os.path.isfile(file):
            raise OptionsError(f"--{name}: no such file: {file}")
    return Tls((files["tlscacert"], files["tlscert"], files["tlskey"]), asked.tlsverify)


def _tls_of_client(env: Mapping[str, str]) -> Tls | None:
    """Read the variables of Docker's client. Raises: OptionsError."""
    found = of_client(env)
    if found is not None:
        for file in filter(None, found.files):
            if not os.path.isfile(file):
                where = "the directory that DOCKER_CERT_PATH names, or ~/.docker"
                raise OptionsError(f"TLS to the Docker daemon: no such file: {file}; put it in {where}")
    return found
