"""Runs the real `weave` command, in a pipe or at a terminal, against the HTTP server of one host of a small network."""

import asyncio
import json
import os
import pty
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    Connect,
    DialFailed,
    EndpointsChecked,
    Event,
    LinkUp,
    PathUp,
    PolicySet,
    ServiceSet,
)
from core.facts.causes import reason_of
from core.facts.keys import attachment_key, link_key, name_key, peer_key
from core.facts.types import AttachmentRecord, LinkRecord, NameRecord, PeerRecord, ShortIdRecord, put
from core.health.problems import Problem
from core.protocol.messages import Deltas, Digest
from core.types import HostPort, Instant, LinkId, PeerName, address_of
from crdt.fact import Delta, Origin
from crdt.store import Store
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, LAN, ME, config, hello

ROOT = Path(__file__).parents[4]
HOST2, HOST3, HOST4 = HIGH, PeerName("02:00:00:00:00:0a"), PeerName("02:00:00:00:00:0b")
START_MS = 1_800_000_000_000
SHOWN_VERSION = "1.0.0"
"""The version of all hosts, which is fixed because the tests quote it."""
SESSION = "0011223344556677"
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "deny-all", "namespace": "shop"},
    "spec": {"podSelector": {}},
}


class Host(Driven):
    def happens(self, event: Event) -> None:
        self.process(self.book.happens(event))

    def command(self, command: Command) -> str:
        return self.send_request(lambda request: CommandReceived(request, command))


def healthy_host() -> Host:
    """Return host1, with the container `web`. It is connected to host2, which relays to host3 with `db`."""
    host = Host(config(datapath=True, nickname="host1", version=SHOWN_VERSION, lan_prefixes=LAN))
    host.book.wall_ms = START_MS
    web = ("web", "ethwe", "/run/netns/web", ("10.32.0.7/24",), True, ("web.weave.local",))
    host.send_request(lambda request: AttachRequested(request, *web))
    host.happens(LinkUp(LinkId(1), False, HostPort("192.0.2.2", 40_000), None, SESSION, False))
    host.process(host.book.hears(1, hello(HOST2, nickname="host2")))
    _receive(host, _facts_of(HOST2, 2, (ME, HOST3)), _facts_of(HOST3, 3, (HOST2,), "db"))
    host.happens(PathUp(SESSION, "fastdp", 1376, "192.0.2.2:6784"))
    _update_routes(host)
    return host


def troubled_host() -> Host:
    """Return the same host with the unreachable host4, a failing connection, a policy and an unhealthy service."""
    host = healthy_host()
    _receive(host, _facts_of(HOST4, 4, (), "cache"))
    host.command(Connect(("192.0.2.9",), replace=False))
    host.happens(DialFailed("192.0.2.9", "connection refused", Problem.CONNECTION_REFUSED))
    host.command(PolicySet((json.dumps(POLICY),), "anna"))
    host.command(ServiceSet("shop", "export", "8080", ("all",), ("app:80",)))
    host.happens(EndpointsChecked((), ()))
    return host


class Result(NamedTuple):
    status: int
    out: str
    err: str


@dataclass(frozen=True)
class Weave:
    """The `weave` command of a served host."""

    env: Mapping[str, str]

    def piped(self, *args: str, prefix: Sequence[str] = ()) -> Result:
        done = self._run(args, prefix, subprocess.PIPE)
        out, err = done.communicate(timeout=SLOW_TIMEOUT_S)
        return Result(done.returncode, out.decode(), err.decode())

    def at_terminal(self, *args: str, prefix: Sequence[str] = ()) -> Result:
        """Run it with a pseudo-terminal as its standard output."""
        reader, writer = pty.openpty()
        process, out = self._run(args, prefix, writer), b""
        os.close(writer)
        # Linux reports the end of the output as EIO.
        with open(reader, "rb", buffering=0) as terminal, suppress(OSError):
            while chunk := terminal.read(65_536):
                out += chunk
        err = process.communicate(timeout=SLOW_TIMEOUT_S)[1]
        return Result(process.returncode, out.decode().replace("\r\n", "\n"), err.decode())

    def _run(self, args: Sequence[str], prefix: Sequence[str], out: int) -> subprocess.Popen[bytes]:
        command = (*prefix, sys.executable, "-P", "-m", "adapters.command.cli", *args)
        return subprocess.Popen(command, env=self.env, stdout=out, stderr=subprocess.PIPE)


@contextmanager
def serving(host: Host, directory: Path) -> Iterator[Weave]:
    """Serve a host's state, with its clock stopped, on a control socket and on a free loopback port."""
    address, is_up, is_done = f"127.0.0.1:{free_port()}", threading.Event(), threading.Event()

    async def scenario(backend: FakeBackend, _get: Get) -> None:
        await backend.all_have_started()
        is_up.set()
        await asyncio.to_thread(is_done.wait)

    args = (f"--http-addr={address}", f"--data-dir={directory}", "--history-size=0", f"--name={ME}", "--no-dns")
    args += ("--ipalloc-range=10.32.0.0/24", f"--ipalloc-init=seed={ME}")
    server = threading.Thread(target=with_server, args=(directory, args, scenario, host.book))
    env = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(ROOT),
        "WEAVE_RUNTIME_DIR": str(directory),
        "WEAVE_DATA_DIR": str(directory),
        "WEAVE_HTTP_ADDR": address,
        "DOCKER_HOST": f"unix://{directory}/docker.sock",
    }
    with mock.patch("adapters.agent.status_reader.now", return_value=Instant(host.book.now_ms, START_MS)):
        server.start()
        try:
            assert is_up.wait(SLOW_TIMEOUT_S), "the server did not start"
            yield Weave(env)
        finally:
            is_done.set()
            server.join()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def _facts_of(peer: PeerName, number: int, neighbours: Sequence[PeerName], container: str = "") -> Delta:
    changes = [put(peer_key(), PeerRecord(f"host{number}", SHOWN_VERSION, 6783, 0))]
    changes.append(put("id/self", ShortIdRecord(number)))
    changes += (put(link_key(other), LinkRecord("192.0.2.1:6783", True, True, "fastdp")) for other in neighbours)
    if container:
        text, name = f"10.32.0.{number}0", f"{container}.weave.local."
        attachment = AttachmentRecord(f"02:00:00:00:01:0{number}", (f"{text}/24",), "/n", True, "attach", START_MS)
        record = NameRecord(container, name, address_of(text), -1, reason_of("attach"), START_MS)
        changes.append(put(attachment_key(container, "ethwe"), attachment))
        changes.append(put(name_key(container, name, record.address), record))
    return Store().write(Origin(peer, 1), changes)


def _receive(host: Host, *deltas: Delta) -> None:
    host.process(host.book.hears(1, Deltas(deltas)))
    host.process(host.book.hears(1, Digest(host.book.replica.store.digest.root)))
    _update_routes(host)


def _update_routes(host: Host) -> None:
    host.book.advance(1_000)
    host.process(host.book.fire_timer("mesh/routes"))
