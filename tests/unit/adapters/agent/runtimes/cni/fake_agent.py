"""Runs the CNI plugin and its connector against a fake agent."""

import asyncio
import json
from collections.abc import Callable, Iterator
from typing import Any

from adapters.agent.runtimes import connector
from adapters.agent.runtimes.cni.plugin import CniPlugin
from adapters.agent.runtimes.cni.request import TRY_AGAIN, CniError
from core.effects import Ok, Refusal
from core.events import AttachRequested, DetachRequested, Event, SetWorkload
from core.facts.types import AttachmentRecord
from core.kernel.plan import EXPOSED, AttachmentId
from core.log_level import LogLevel
from core.types import RequestId
from tests.unit.core.playbook import config

POD = SetWorkload("", "default", "web-0", "u1", ("app=web",))
ARGUMENTS = "IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=web-0;K8S_POD_UID=u1"


class Agent:
    """A fake state and replica that complete every request immediately, unless they are set to refuse it."""

    def __init__(self, *, knows_pods: bool = False) -> None:
        self.config = config(datapath=True)
        self.interfaces: dict[AttachmentId, AttachmentRecord] = {}
        self.events: list[Event] = []
        self.refusals: dict[type[Event], str] = {}
        self.is_stuck = False
        self.routed: tuple[str, ...] = ()
        self.connector = connector.Connector(self, self.submit, self.events.append)  # type: ignore[arg-type]  # a fake
        self.log: list[str] = []
        pods = self if knows_pods else None
        self.plugin = CniPlugin(self, self.submit, self.connector, pods, self.write_log, find_missing=lambda *_: ())  # type: ignore[arg-type]

    def write_log(self, level: LogLevel, text: str) -> None:
        self.log.append(f"{level} {text}")

    async def submit(self, make_event: Callable[[RequestId], Event]) -> Ok | Refusal:
        event = make_event(RequestId(1))
        self.events.append(event)
        await asyncio.sleep(3600 if self.is_stuck else 0)
        if type(event) in self.refusals:
            return Refusal(self.refusals[type(event)])
        if isinstance(event, AttachRequested):
            address = "10.32.0.1/12" if event.container == EXPOSED[0] else "10.32.0.2/12"
            record = AttachmentRecord("02:00:00:00:00:01", (address,), event.netns, False, "attach", 0)
            self.interfaces[event.container, event.ifname] = record
            return Ok(address)
        if isinstance(event, DetachRequested):
            if event.container == "stuck":
                raise CniError(TRY_AGAIN, "it is busy")
            del self.interfaces[event.container, event.ifname]
        return Ok("")

    def attachment(self, attachment: AttachmentId) -> AttachmentRecord | None:
        return self.interfaces.get(attachment)

    def is_known(self, attachment: AttachmentId) -> bool:
        return attachment in self.interfaces

    def is_pod(self, container: str) -> bool:
        return container == "c1"

    def exposed(self) -> tuple[str, ...]:
        record = self.interfaces.get(EXPOSED)
        return () if record is None else record.addresses

    def interfaces_of(self, container: str) -> tuple[str, ...]:
        return tuple(ifname for name, ifname in self.interfaces if name == container)

    def routed_by_others(self, _attachment: AttachmentId) -> tuple[str, ...]:
        return self.routed

    def created_in(self, _network: str) -> Iterator[AttachmentId]:
        return iter(self.interfaces)

    async def workload(self, _namespace: str, name: str, _uid: str) -> SetWorkload:
        if name != POD.name:
            raise LookupError(f"{name} is not known here")
        return POD

    def invoke(
        self, command: str = "ADD", netns: str = "/run/netns/c1", arguments: str = ARGUMENTS, **config: object
    ) -> dict[str, Any]:
        """Return the plugin's output for the container `c1`, or an empty dict if it prints nothing."""
        variables = (
            f"CNI_COMMAND={command}\nCNI_CONTAINERID=c1\nCNI_IFNAME=eth0\nCNI_NETNS={netns}\nCNI_ARGS={arguments}"
        )
        text = json.dumps({"cniVersion": "1.1.0", "name": "pods", "cni.dev/valid-attachments": [], **config})
        return asyncio.run(self.plugin.answer(f"{variables}\n\n{text}".encode()))[1] or {}

    def kinds(self) -> list[str]:
        """Return the types of the requests and events, in order."""
        return [
            f"{type(event).__name__} {event.container}" if isinstance(event, AttachRequested) else type(event).__name__
            for event in self.events
        ]
