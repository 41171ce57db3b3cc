"""The cutover of a migration: stops Weave Net's router (its daemon) and starts weavenet's agent.

The agent loads while the router still forwards (`adapters/shared/weave_net/handover.py`). Then the router's control
connections are blocked, and its address ranges are read for the last time. Otherwise the router could still give a
range to another host, and both networks would allocate from that range. Traffic keeps flowing until the router stops.
"""

import contextlib
import fcntl
import ipaddress
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

from adapters.command.common import runtime_directory
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import settings_of
from adapters.shared.password import VARIABLE
from adapters.shared.weave_net import firewall, handover, preflight
from adapters.shared.weave_net.report import parse_report
from adapters.tools.migration import gateway, interfaces, state
from adapters.tools.migration.host import POLL_S, WEAVE, cidrs_of, inspect, links, log
from adapters.tools.migration.router import Router
from adapters.tools.migration.state import Phase, State
from core.defaults import ENDPOINT
from core.kernel.plan import EXPOSED
from core.persistence.saved_container_settings import DOCKER_ID


def switch(router: Router, saved: State) -> bool:
    """Replace the running router by an agent; return False, with nothing changed, if its ranges have changed.

    Raises: Failure, DockerError, RouterError, OSError.
    """
    preflight.set_earlier_trial_aside(state.data_directory())
    log("Loading the agent")
    with _Launch(saved.launch, router.password) as launch, uninterrupted():
        known = _prepare(router, saved)
        with temporary_rules():
            firewall.block(saved.old.port)
            time.sleep(firewall.DRAIN_S)
            report = router.api.report_text()
            if parse_report(json.loads(report)).ranges != saved.old.ranges:
                return False
            saved.report, saved.phase = report, Phase.SWITCHING
            _record_what_to_carry_over(router, saved, known)
            saved.save()
            router.set_restart_policy("no")
            log("Stopping Weave Net")
            router.stop()
        _hand_over(launch, saved)
    return True


def launch_after_router(router: Router, saved: State) -> None:
    """Start the agent on a host whose router was stopped by an interrupted attempt. Raises: as `switch`."""
    router.set_restart_policy("no")
    with _Launch(saved.launch, router.password) as launch, uninterrupted():
        _hand_over(launch, saved)


@contextlib.contextmanager
def uninterrupted() -> Iterator[list[int]]:
    """Hold back Control-C, a closed terminal and SIGTERM while a host is on neither network; yield those received."""
    numbers, received = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM), list[int]()

    def handle(number: int, _frame: object) -> None:
        received.append(number)
        with contextlib.suppress(OSError):
            os.write(sys.stderr.fileno(), b"This step cannot be interrupted; please wait\n")

    # Unlike SIG_IGN, a handler is not inherited by the programs that are started meanwhile.
    handlers = [signal.signal(number, handle) for number in numbers]
    try:
        yield received
    finally:
        for number, handler in zip(numbers, handlers, strict=True):
            signal.signal(number, handler)


class _Launch:
    """`weave launch`, whose agent is loaded on entering the block. It starts only if `proceed` is called."""

    def __init__(self, args: list[str], password: str) -> None:
        self._args = args
        self._env = {name: value for name, value in os.environ.items() if name != "WEAVE_JOIN"} | {VARIABLE: password}
        self._path = runtime_directory() / handover.SOCKET
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> _Launch:
        with contextlib.ExitStack() as stack:
            self._output = stack.enter_context(tempfile.TemporaryFile("w+"))
            self._path.unlink(missing_ok=True)
            with socket.create_server(str(self._path), family=socket.AF_UNIX) as listener:
                stack.callback(self._path.unlink, missing_ok=True)
                self._process = self._start()
                stack.callback(self._process.wait)
                # Also after Control-C: an agent that finds no listener would start beside the router.
                with uninterrupted() as signals:
                    while not select.select([listener], [], [], POLL_S)[0]:
                        if self._process.poll() is not None:
                            raise Failure(f"the agent does not start: {self._messages()}")
                self._agent = stack.enter_context(listener.accept()[0])
            if signals:
                raise KeyboardInterrupt
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def proceed(self) -> None:
        """Let the agent start, and wait until it works. Raises: Failure, OSError."""
        self._agent.sendall(handover.PROCEED)
        if self._process.wait():
            raise Failure(f"the agent does not start: {self._messages()}")
        for line in self._messages().splitlines():
            if line.startswith("WARNING"):
                log(line)

    def _start(self) -> subprocess.Popen[bytes]:
        """Run the command in a shell that holds the lock as its input, so that the agent does not inherit it."""
        with (runtime_directory() / handover.LAUNCH_LOCK).open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            return subprocess.Popen(
                ("sh", "-c", '"$@" </dev/null; exit $?', "sh", *WEAVE, "launch", *self._args),
                env=self._env,
                stdin=lock,
                stdout=subprocess.DEVNULL,
                stderr=self._output,
                start_new_session=True,
            )

    def _messages(self) -> str:
        self._output.seek(0)
        return self._output.read().strip()


def _prepare(router: Router, saved: State) -> list[interfaces.Interface]:
    """Do what takes time while the router still runs; return the containers' interfaces."""
    bridge = settings_of(saved.launch).config.bridge
    weave_interfaces, _ = interfaces.find_all(bridge)
    marked = {index for index, port in interfaces.ports(bridge).items() if port.get("ifalias")}
    for interface in weave_interfaces:
        if interface.outer not in marked:
            interfaces.mark(interface)
    networks = {cidr: str(ipaddress.ip_interface(cidr).network) for cidr in cidrs_of(links()[bridge])}
    saved.exposed = {cidr: firewall.is_masqueraded(network) for cidr, network in networks.items()}
    interfaces.mark_exposed(bridge)
    if gateway.is_here() and saved.old.domain:
        gateway.hold_records(router.api.report())
    return weave_interfaces


def _record_what_to_carry_over(router: Router, saved: State, known: list[interfaces.Interface]) -> None:
    """Record the DNS records, and the leases that have no interface that the agent will find."""
    endpoints = {cidr.partition("/")[0]: item.endpoint for item in known if item.endpoint for cidr in item.cidrs}
    saved.records = [
        [ENDPOINT + endpoints[entry.address] if entry.address in endpoints else entry.holder, entry.name, entry.address]
        for entry in saved.old.own_entries
    ]
    adopted = {cidr for interface in known for cidr in interface.cidrs}
    saved.leases = {
        holder: rest
        for holder, cidrs in (router.api.leases() if saved.old.universe else {}).items()
        if (rest := [cidr for cidr in cidrs if cidr not in adopted])
        and holder != EXPOSED[0]
        and not (DOCKER_ID.fullmatch(holder) and inspect(holder))
    }


def _hand_over(launch: _Launch, saved: State) -> None:
    """Traffic to other hosts is paused during this."""
    config = settings_of(saved.launch).config
    interfaces.remove_router_devices(config.port)
    unmarked = {index for index, port in interfaces.ports(config.bridge).items() if not port.get("ifalias")}
    if unmarked:
        # Containers may have started in the router's last moments.
        for interface in interfaces.find_all(config.bridge)[0]:
            if interface.outer in unmarked:
                interfaces.mark(interface)
    launch.proceed()


@contextlib.contextmanager
def temporary_rules() -> Iterator[None]:
    """Lift the blocks of `firewall` at the end. A child process does that, so even if this one is killed."""
    command = (*firewall.ROUTER_BLOCK, "remove")
    with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True):
        yield
