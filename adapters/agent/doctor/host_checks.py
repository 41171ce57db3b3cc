"""Checks everything that an agent needs from its host except the kernel: ports, name lookup, clock and disk.

`weave doctor` calls `host_findings`; `datapath/checks/diagnostics.py` checks the kernel. If an agent runs, its troubles
are reported, too. Nothing is changed, and no check takes longer than a second or two. Names are looked up on threads,
because a resolver that does not answer blocks for long.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import shutil
import socket
import time
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from adapters.agent.doctor import ping
from adapters.agent.doctor.container_checks import container_findings
from adapters.agent.runtimes.cni import install
from adapters.shared import systemd_unit
from adapters.shared.agent_client import AgentError, PermissionDenied, RouteNotFound, ask
from adapters.shared.agent_process import MARKER, running_pid
from adapters.shared.agent_queries import fetch_peers
from adapters.shared.container_ids import with_short_ids
from adapters.shared.dns.resolv_conf import servers_of
from adapters.shared.dns.sockets import socket_address
from adapters.shared.options.settings import Settings
from adapters.shared.peer_address import start_lookups
from adapters.shared.problems import TIMEOUT_S, fetch_problems
from core.health.diagnostic import LOOK, OK, WRONG, Finding, Trouble
from core.views.problem_list import ports_text

CONFIGURATIONS = (".conf", ".conflist", ".json")
"""Names of network configurations end so, for containerd and CRI-O."""
FREE_MIN_BYTES = 64 * 1024 * 1024
"""Free space on the disk of the journal. A journal has some MiB."""
CLOCK_MIN_S = 1_735_689_600
"""2025-01-01. A clock that shows an earlier time has never been set."""
TIMEX_SIZE, STATUS_OFFSET, UNSYNCHRONISED = 208, 40, 0x40
"""Size of `struct timex` on 64-bit machines, offset of `status` in it, and its bit `STA_UNSYNC`. Source:
linux/timex.h."""

_libc = ctypes.CDLL(None, use_errno=True)


def effective_settings(settings: Settings) -> Settings:
    """Return the settings with what the options do not tell: whether the agent has a password, and its neighbours."""
    try:
        router = fetch_peers(settings.socket, timeout_s=TIMEOUT_S)["Router"]
    except AgentError:
        return settings
    linked = [item["Address"] for item in router["Connections"] if item["State"] == "established"]
    config = replace(settings.config, targets=tuple(linked or router["Targets"]), has_password=router["Encryption"])
    return replace(settings, config=config)


def host_findings(settings: Settings) -> Iterator[Finding]:
    """Yield the results of all checks."""
    try:
        yield from _running_agent(settings)
    except PermissionDenied as error:
        # Without root's rights it is unknown whether an agent uses the ports, so they are not checked.
        yield Finding(LOOK, "agent", str(error), "run this as root")
    except AgentError as error:
        if running_pid(settings.runtime) is not None:
            text = f"the process is running, but does not respond on {settings.socket}"
            yield Finding(WRONG, "agent", text, "unless it is still starting, run 'weave stop', then 'weave launch'")
        else:
            yield Finding(LOOK, "agent", str(error), "start it with 'weave launch'")
            yield from _ports(settings)
            yield from _sockets(settings.proxy.listen if settings.proxy else (), is_running=False)
    if settings.config.is_node:
        yield check_pod_network(Path(install.NETWORKS))
    yield from _names(settings)
    yield _clock()
    yield _disk(settings)


def _running_agent(settings: Settings) -> Iterator[Finding]:
    """Yield what the agent knows to be wrong, and what is wrong around it. Raises: AgentError."""
    report = fetch_peers(settings.socket, timeout_s=TIMEOUT_S)
    try:
        troubles = fetch_problems(settings.socket)
    except RouteNotFound as error:
        ours = json.loads(ask(settings.socket, "GET", "/report", timeout_s=TIMEOUT_S))["Weavenet"]
        texts = [*ours["Alarms"], *(f"{item['What']}: {item['Why']}" for item in ours["KernelTroubles"])]
        troubles = [*(Trouble(WRONG, "agent", text) for text in texts), Trouble(LOOK, "peers", f"not checked: {error}")]
    answering = ping.answering([one.host_to_ping for one in troubles if one.host_to_ping])
    for one in troubles:
        result, advice = with_short_ids(one.result), one.advice
        if one.host_to_ping in answering:
            result += ", but the host responds to ping: a firewall rejects the connection"
            advice = f"open {ports_text(settings.config.port)} on that host"
        yield Finding(one.verdict, one.what, result, advice, code=one.code)
    if not any(one.what == "peers" for one in troubles):
        count = sum(item["State"] == "established" for item in report["Router"]["Connections"])
        yield Finding(OK, "peers", f"connections: {count}, total peers: {len(report['Router']['Peers'])}")
    if not any(one.verdict == WRONG for one in troubles):
        yield Finding(OK, "agent", f"version {report['Version']} is running with no alarms")
    listen = _proxy_addresses(settings)
    yield from _sockets(listen, is_running=True)
    yield from container_findings(settings.socket, settings.proxy if listen else None)
    if not settings.config.is_node and not (settings.runtime / MARKER).exists():
        yield from _next_boot()


def _proxy_addresses(settings: Settings) -> list[str]:
    """Return the addresses at which the Docker proxy listens. Raises: AgentError."""
    try:
        return ask(settings.socket, "GET", "/proxyaddrs", timeout_s=TIMEOUT_S).splitlines()
    except RouteNotFound:
        return []


def _sockets(listen: Iterable[str], *, is_running: bool) -> Iterator[Finding]:
    """Yield the unix sockets of the Docker proxy that are gone, or in whose place something else is."""
    for path in (Path(address.removeprefix("unix://")) for address in listen if address.startswith("unix://")):
        if os.path.isdir(path):
            text = f"{path} is a directory: Docker creates one when a container mounts a socket that does not exist"
            yield Finding(WRONG, "sockets", text, f"rmdir {path}, then launch again")
        elif is_running and not path.is_socket():
            text = f"{path} was removed or replaced, so Docker clients cannot reach the proxy"
            yield Finding(WRONG, "sockets", text, "run 'weave stop', then launch again")


def _next_boot() -> Iterator[Finding]:
    """Check whether systemd starts the agent of this host when it boots, and with the unit of this version."""
    unit = systemd_unit.find(os.environ)
    if unit is None:
        return
    command = systemd_unit.update_command(unit)
    if command:
        text = f"{unit.file} differs from this version's unit and overrides it"
        yield Finding(LOOK, "systemd", text, f"{command} && systemctl daemon-reload && systemctl restart weave")
    if unit.is_enabled:
        yield Finding(OK, "systemd", "the agent starts at boot")
    else:
        advice = "run 'weave stop', then 'weave launch' without --no-restart"
        if not unit.file:
            advice = f"{' && '.join(systemd_unit.install_commands())}; {advice}"
        yield Finding(LOOK, "systemd", "the agent does not start at boot", advice)


def _ports(settings: Settings) -> Iterator[Finding]:
    """Yield ports that an agent needs and another program uses. Only valid while no agent runs."""
    config, taken = settings.config, False
    for name, host, port, option in _wanted_ports(settings):
        why = _why_taken(socket.SOCK_STREAM if name == "TCP" else socket.SOCK_DGRAM, host, port)
        if why:
            taken = True
            advice = (
                f"find the process with 'ss -ln{name[0].lower()}p sport = :{port}', or launch with another {option}"
            )
            yield Finding(WRONG, "ports", f"{name} {host or '*'}:{port}: {why}", advice)
    if not taken:
        yield Finding(OK, "ports", f"TCP and UDP {config.port}, UDP {config.port + 1} and the loopback ports are free")


def _wanted_ports(settings: Settings) -> Iterator[tuple[str, str, int, str]]:
    """Yield protocol, address and number of each port that an agent needs, and the option that sets it."""
    config = settings.config
    yield "TCP", settings.host, config.port, "--port"
    yield "UDP", settings.host, config.port, "--port"
    if not _is_there(f"vxlan-{config.port + 1}"):
        # The interface of an earlier agent still uses the port. The next agent takes over the interface.
        yield "UDP", settings.host, config.port + 1, "--port"
    served = {settings.metrics: "--metrics-addr", settings.status: "--status-addr", settings.http: "--http-addr"}
    served |= {address.removeprefix("tcp://"): "-H" for address in (settings.proxy.listen if settings.proxy else ())}
    for address, option in served.items():
        host, _, port = address.rpartition(":")
        if port.isdigit():
            yield "TCP", host.strip("[]"), int(port), option
    if config.dns and settings.name_server.host:
        for name in ("TCP", "UDP"):
            yield name, settings.name_server.host, settings.name_server.port, "--dns-listen-address"


def _why_taken(kind: int, host: str, port: int) -> str:
    is_both = not host and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if is_both or ":" in host else socket.AF_INET
    with socket.socket(family, kind) as trial:
        if is_both:
            trial.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if kind == socket.SOCK_STREAM:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            trial.bind(socket_address((host, port)))
            if kind == socket.SOCK_STREAM:
                trial.listen(1)
        except OSError as error:
            return os.strerror(error.errno or errno.EIO).lower()
    return ""


def check_pod_network(folder: Path) -> Finding:
    """Check whether the container runtime uses this network: it takes the first configuration by name."""
    try:
        found = sorted(path.name for path in folder.iterdir() if path.suffix in CONFIGURATIONS)
    except OSError:
        found = []
    others = [name for name in found if name != install.NETWORK]
    if install.NETWORK not in found:
        text = f"{folder} has no {install.NETWORK}: the agent writes it once it can allocate addresses"
        return Finding(LOOK, "pods", text, "run 'weave status' to see what it is waiting for")
    if found[0] != install.NETWORK:
        text = f"pods use another network: {folder}/{found[0]} takes precedence over {install.NETWORK}"
        return Finding(
            WRONG, "pods", text, "remove that file if the other network is no longer installed, and restart the pods"
        )
    if others:
        text = f"{folder} also contains configurations of other networks: {', '.join(others)}"
        return Finding(LOOK, "pods", text, "remove them if those networks are no longer installed")
    return Finding(OK, "pods", f"the container runtime uses {folder}/{install.NETWORK}")


def _names(settings: Settings) -> Iterator[Finding]:
    file = settings.name_server.resolv_conf
    try:
        with open(file, "rb") as opened:
            servers = servers_of(opened.read())
    except OSError as error:
        servers = ()
        yield Finding(
            LOOK, "names", f"{file}: {error.strerror}", "external DNS queries go to 127.0.0.1; see --resolv-conf"
        )
    else:
        if servers:
            yield Finding(OK, "names", f"upstream DNS servers in {file}: {', '.join(host for host, _ in servers)}")
        else:
            what = "external DNS queries go to 127.0.0.1" if os.path.isfile(file) else "external names do not resolve"
            yield Finding(LOOK, "names", f"{file} lists no DNS server", what)
    unknown = start_lookups(settings.config.targets)()
    for name, why in unknown.items():
        yield Finding(
            WRONG,
            "names",
            f"peer {name}: {why}",
            "launch with the peer's IP address, or fix DNS resolution on this host",
        )


def _clock() -> Finding:
    """Check whether the clock is set and synchronised. Times in reports and in `weave at` come from it."""
    if time.time() < CLOCK_MIN_S:
        text = f"the date is {time.strftime('%Y-%m-%d', time.gmtime())}: the clock has never been set"
        return Finding(
            WRONG, "clock", text, "set it with 'date -s', and synchronise it with chrony or systemd-timesyncd"
        )
    timex = ctypes.create_string_buffer(TIMEX_SIZE)
    if _libc.adjtimex(timex) < 0:
        return Finding(LOOK, "clock", "the kernel does not report whether the clock is synchronised", "")
    status = int.from_bytes(timex.raw[STATUS_OFFSET : STATUS_OFFSET + 4], "little")
    if status & UNSYNCHRONISED:
        text = "not synchronised: timestamps from different hosts may be inconsistent"
        return Finding(LOOK, "clock", text, "install chrony, or enable systemd-timesyncd")
    return Finding(OK, "clock", "synchronised with a time server")


def _disk(settings: Settings) -> Finding:
    """Check whether the directory of the journal can be written, and has enough free space."""
    folder = settings.data
    while not folder.exists():
        folder = folder.parent
    free = shutil.disk_usage(folder).free
    if not os.access(folder, os.W_OK):
        return Finding(WRONG, "disk", f"{folder} is not writable", "make it writable for root, or use --data-dir")
    text = f"{free >> 20} MiB are free for the journal in {settings.data}"
    if free < FREE_MIN_BYTES:
        return Finding(WRONG, "disk", text, "free some disk space: changes that cannot be saved are rejected")
    return Finding(OK, "disk", text)


def _is_there(name: str) -> bool:
    try:
        return socket.if_nametoindex(name) > 0
    except OSError:
        return False
