"""Parses the Docker proxy's options from those of `weave launch`, and encodes them as one argument for its process."""

import json
import os
import re
import stat
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
lazy import argparse

from adapters.shared.docker.tls import Tls, of_client, running_daemon
from core.defaults import CONTROL_SOCKET, DOCKER_ADDRESS, DOCKER_BRIDGE, PROXY_PORT, PROXY_SOCKET
from core.formats.numbers import whole_number
from core.formats.parse_errors import parse_error_text
lazy from adapters.shared import saved_config
lazy from adapters.shared.options.values import docker_bridge

TCP_DEFAULT = f"tcp://127.0.0.1:{PROXY_PORT}"
"""Where the proxy listens if the daemon is on TCP."""
TLS_FILES = ("tlscacert", "tlscert", "tlskey")


class OptionsError(Exception):
    """The options are invalid; the message explains why."""


@dataclass(frozen=True, slots=True)
class ProxyOptions:
    """All options of the proxy."""

    docker: str
    """The daemon: `unix://PATH` or `tcp://HOST:PORT`."""
    listen: tuple[str, ...]
    """The listen addresses, in the same two forms. Empty if the process only watches containers."""
    control: str
    """The agent's socket."""
    shim: str
    """The shim's directory. It is persistent, because containers that restart at boot need it."""
    bridge: str
    """Docker's default bridge."""
    dns_domain: str
    """With a trailing dot; empty if DNS is disabled."""
    without_dns: bool
    """Do not change the hostnames and DNS settings of containers."""
    multicast_route: bool
    """Add a multicast route to containers."""
    rewrite_hosts: bool
    """Write the hosts files of containers."""
    default_ipalloc: bool
    """Attach containers that do not set `WEAVE_CIDR`."""
    rewrite_inspect: bool
    """Show weave's addresses in `docker inspect`."""
    hostname_label: str
    """Label that holds a container's host name; empty for none."""
    hostname_match: str
    """Regular expression over a container's name."""
    hostname_replacement: str
    """The template for the hostname, with `$1` and `${name}`."""
    tls: tuple[str, str, str] | None
    """The CA bundle, certificate and key for TCP listeners; None for no TLS."""
    tls_verify: bool
    """Clients must present a certificate signed by that CA."""
    docker_tls: tuple[str, str, str] | None
    """The same files for a daemon on TCP. The certificate and key are optional."""
    docker_tls_verify: bool
    """The daemon must present a certificate signed by that CA, for the host in its address."""
    log_level: str = "info"
    """The minimum log level."""
    all_containers: bool = False
    """Also attach containers on Docker's default bridge that were not created through the proxy."""
    detects_tls: bool = False
    """`tls` is copied from the daemon, because no option sets it."""
    tls_problem: str = ""
    """Why the TCP addresses are missing from `listen`."""

    def without_tcp(self, problem: str) -> ProxyOptions:
        """Return the options for a daemon whose TLS settings are unknown, which may require client certificates."""
        local = tuple(address for address in self.listen if not address.startswith("tcp://"))
        if not problem or self.tls_verify or local == self.listen:
            return self
        return replace(self, listen=local, tls_problem=problem)

    def to_text(self) -> str:
        """Serialise the options for `from_text`."""
        return json.dumps(asdict(self))


def from_text(text: str) -> ProxyOptions:
    """Parse the output of `to_text`."""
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
        help=f"address that the proxy listens on ({PROXY_SOCKET}; 127.0.0.1:{PROXY_PORT} if the daemon is on TCP)",
    )
    add(
        "--docker-api",
        metavar="ADDRESS",
        help=f"address of the Docker daemon, empty for none ({DOCKER_ADDRESS}, or DOCKER_HOST)",
    )
    add("--docker-bridge", metavar="NAME", help=f"Docker's default bridge ({DOCKER_BRIDGE}, or DOCKER_BRIDGE)")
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
    add("--tls", action="store_true", help="serve the proxy's TCP addresses with TLS (as the Docker daemon does)")
    add("--tlsverify", action="store_true", help="like --tls, and require client certificates")
    for name, about in zip(TLS_FILES, ("CA that signs client certificates", "certificate", "private key"), strict=True):
        add(f"--{name}", metavar="FILE", default="", help=f"the proxy's {about}")
    add("--no-detect-tls", action="store_true", help="do not copy the Docker daemon's TLS settings")


def read_options(
    parsed: argparse.Namespace, env: Mapping[str, str], *, runtime: Path, data: Path, domain: str
) -> ProxyOptions | None:
    """Return the proxy's options; None if Docker is not used. Raises: OptionsError."""
    socket = f"unix://{runtime / PROXY_SOCKET}"
    docker = daemon(parsed, env, runtime)
    if not docker and parsed.all_containers:
        raise OptionsError("--all-containers requires Docker: remove --docker-api=")
    if not docker:
        return None
    has_proxy = parsed.proxy != "false"
    is_required = bool(parsed.proxy or parsed.proxy_listen) if has_proxy else parsed.docker_api is not None
    is_required = is_required or parsed.all_containers
    if not is_required and not is_there(docker):
        return None
    for address in (docker, *(parsed.proxy_listen or ())):
        _check(address)
    try:
        re.compile(parsed.hostname_match)
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        raise OptionsError(f"Incorrect hostname match '{parsed.hostname_match}': {parse_error_text(error)}") from error
    listen_addresses = tuple(dict.fromkeys(parsed.proxy_listen or ())) if has_proxy else ()
    uses_tcp = any(address.startswith("tcp://") for address in (docker, *listen_addresses))
    detects_tls = uses_tcp and not (parsed.tls or parsed.tlsverify or parsed.no_detect_tls)
    server_tls, tls_problem = _detected_tls(data) if detects_tls else (_tls(parsed), "")
    try:
        client = _tls_of_client(env) if docker.startswith("tcp://") else None
    except OptionsError:
        if has_proxy or is_required:
            raise
        # The variables are meant for Docker clients, and no option has enabled Docker support.
        return None
    if server_tls is not None and client is not None and client.is_mutual and not parsed.tlsverify:
        # Clients authenticate to the proxy as they would to the daemon.
        server_tls = Tls((client.files[0], *server_tls.files[1:]), is_verifying=True)
    # Without a server certificate, the proxy cannot verify clients, so it listens on a root-only Unix socket.
    is_local = docker.startswith("unix://") or (client is not None and server_tls is None)
    listen = (listen_addresses or (socket if is_local else TCP_DEFAULT,)) if has_proxy else ()
    to_daemon = (client or server_tls) if docker.startswith("tcp://") else None
    return ProxyOptions(
        docker=docker,
        listen=listen,
        control=str(runtime / CONTROL_SOCKET),
        shim=str(data / "shim"),
        bridge=docker_bridge(parsed, env),
        dns_domain="" if parsed.no_dns else domain,
        without_dns=parsed.without_dns,
        multicast_route=not parsed.no_multicast_route,
        rewrite_hosts=not parsed.no_rewrite_hosts,
        default_ipalloc=not parsed.no_default_ipalloc,
        rewrite_inspect=parsed.rewrite_inspect,
        hostname_label=parsed.hostname_from_label,
        hostname_match=parsed.hostname_match,
        hostname_replacement=parsed.hostname_replacement,
        tls=None if server_tls is None else server_tls.files,
        tls_verify=server_tls is not None and server_tls.is_verifying,
        docker_tls=None if to_daemon is None else to_daemon.files,
        docker_tls_verify=to_daemon is not None and to_daemon.is_verifying,
        all_containers=parsed.all_containers,
        detects_tls=detects_tls,
    ).without_tcp(tls_problem)


def daemon(parsed: argparse.Namespace, env: Mapping[str, str], runtime: Path) -> str:
    """Return the daemon's address; empty for none."""
    if parsed.docker_api is not None:
        return str(parsed.docker_api)
    # After `eval $(weave env)`, DOCKER_HOST points at the proxy itself.
    own = (f"unix://{runtime / PROXY_SOCKET}", TCP_DEFAULT)
    client = env.get("DOCKER_HOST", "")
    client = env.get("ORIG_DOCKER_HOST", "") if client in own else client
    return DOCKER_ADDRESS if client in ("", *own) else client


def is_there(docker: str) -> bool:
    """Return whether a daemon's Unix socket exists. A daemon on TCP is assumed to exist."""
    if not docker.startswith("unix://"):
        # Other schemes, such as ssh://, are supported only by the Docker client.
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
    if kind != "tcp" or whole_number(rest.rpartition(":")[2], 0, 65_535) is None:
        raise OptionsError(f"{address} is neither unix:///PATH nor tcp://HOST:PORT")


def _detected_tls(data: Path) -> tuple[Tls | None, str]:
    """Return the TLS settings of the daemon, and why they are unreadable. The saved ones stand in, also at boot."""
    running = running_daemon()
    if running is None or running.problem:
        return saved_config.docker_tls(data), running.problem if running else ""
    return running.tls, ""


def _tls(parsed: argparse.Namespace) -> Tls | None:
    """Return the TLS settings in the options. Raises: OptionsError."""
    if not parsed.tls and not parsed.tlsverify:
        return None
    files = {name: getattr(parsed, name) for name in TLS_FILES}
    for name, file in files.items():
        if not file and (name != "tlscacert" or parsed.tlsverify):
            raise OptionsError(f"--{name} is needed for TLS")
        if file and not os.path.isfile(file):
            raise OptionsError(f"--{name}: no such file: {file}")
    return Tls((files["tlscacert"], files["tlscert"], files["tlskey"]), parsed.tlsverify)


def _tls_of_client(env: Mapping[str, str]) -> Tls | None:
    """Read the Docker client's TLS variables. Raises: OptionsError."""
    tls = of_client(env)
    if tls is not None:
        for file in filter(None, tls.files):
            if not os.path.isfile(file):
                where = "the directory that DOCKER_CERT_PATH names, or ~/.docker"
                raise OptionsError(f"TLS to the Docker daemon: no such file: {file}; put it in {where}")
    return tls
