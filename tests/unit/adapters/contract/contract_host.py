"""A host with something of every kind to lose: the agent's HTTP server and state machine, with a fake kernel."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from adapters.agent.requests import Requests
from core.attach.exposure import HOST_NETNS
from core.defaults import EXTERN
from core.effects import Answer, Effect, Persist
from core.events import (
    Allocate,
    AttachRequested,
    CommandReceived,
    Connect,
    Event,
    NameAdd,
    PersistFailed,
    PolicySet,
    ServiceSet,
)
from core.kernel.plan import EXPOSED
from core.types import RequestId
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server
from tests.unit.adapters.command.served_network import POLICY
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import of


class ContractHost(DockerHost):
    """It has the container `web`, an exposed address, a target, a DNS record, a service, a policy and a lease."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.replies: list[Answer] = []
        super().__init__()
        self.attach("web", "web.weave.local")
        self.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (), False))
        self.command(Connect(("127.0.0.2",), replace=False))
        self.command(NameAdd(EXTERN, "printer.weave.local", ("192.0.2.7",)))
        self.command(ServiceSet("shop", "export", "8080", (), ("web:80",)))
        self.command(PolicySet((json.dumps(POLICY),), "anna"))
        self.command(Allocate("script", ""))
        assert not [answer for answer in self.answers if answer.startswith("no: ")]
        self.replies.clear()

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, Answer):
            self.replies.append(effect)
        super().run_effect(effect)

    def state(self) -> dict[str, object]:
        """Return the saved facts, the kernel's objects and the configuration files."""
        facts = self.replica.store.delta_for(self.replica.facts.me, 0).facts
        files = (path for path in self.directory.rglob("*") if path.is_file() and path.suffix != ".lock")
        return {
            **{fact.key: fact.body for fact in facts if fact.body is not None},
            **{str(path): path.read_bytes() for path in files},
            "kernel": self.kernel.observe(),
        }

    @contextmanager
    def full_disk(self) -> Iterator[None]:
        """Let a commit fail, undo its change, and repair the disk after the block."""
        self.book.is_disk_healthy = False
        for targets in (("127.0.0.2", "127.0.0.9"), ("127.0.0.2",)):
            for commit in of(self.book.happens(CommandReceived(RequestId(99), Connect(targets, True))), Persist):
                self.book.happens(PersistFailed(commit.ticket, "no space left on device"))
        yield
        self.book.is_disk_healthy = True
        self.process(self.book.fire_timer("disk"))
        self.settle()


class Backend(FakeBackend):
    """Passes the server's events to a host, and its replies back."""

    def __init__(self, host: ContractHost) -> None:
        super().__init__()
        self.host = host

    def report(self, event: Event) -> None:
        self.host.happens(event)
        self.host.settle()
        while self.host.replies:
            self.part(Requests).answer(self.host.replies.pop(0))


@contextmanager
def served_host(directory: Path) -> Iterator[Backend]:
    """Serve a new host on `control.sock` in a directory."""
    backend, is_up, is_done = Backend(ContractHost(directory)), threading.Event(), threading.Event()

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        await backend.all_have_started()
        is_up.set()
        await asyncio.to_thread(is_done.wait)

    args = (f"--data-dir={directory}", f"--docker-api=unix://{directory}/docker.sock", "--ipalloc-range=10.32.0.0/24")
    server = threading.Thread(target=with_server, args=(directory, args, scenario, backend.host.book, backend))
    server.start()
    try:
        assert is_up.wait(SLOW_TIMEOUT_S), "the server did not start"
        yield backend
    finally:
        is_done.set()
        server.join()
