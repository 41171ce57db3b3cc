"""Tests that a node writes its CNI configuration, which lets pods start, only after it has an overlay address."""

import asyncio
from pathlib import Path

import pytest

from adapters.agent.kubernetes import cni_config_writer
from adapters.agent.kubernetes.cni_config_writer import NetworkConfigWriter
from adapters.agent.runtimes.cni.request import REFUSED, TRY_AGAIN, CniError
from core.effects import Ok, Refusal
from core.events import Command


class Node:
    """A fake agent and CNI plugin that fail once for each queued refusal or failure."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.exposed: list[str] = []
        self.log: list[str] = []
        self.refusals: list[str] = []
        self.failures: list[CniError] = []

    async def command(self, _command: Command) -> Ok | Refusal:
        return Refusal(self.refusals.pop()) if self.refusals else Ok("")

    async def expose(self, address: str) -> None:
        assert not any(self.directory.iterdir()), "the node reports readiness before it can reach pods"
        if self.failures:
            raise self.failures.pop()
        self.exposed.append(address)

    async def write(self) -> None:
        (self.directory / "10-weave.conflist").touch()

    def offer(self, address: str = "") -> None:
        offer = NetworkConfigWriter(
            self.command, self, address, self.write, lambda *fields: self.log.append(" ".join(fields))
        )  # type: ignore[arg-type]  # a fake
        asyncio.run(offer.run())


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr(cni_config_writer, "RETRY_S", 0.0)
    return Node(tmp_path)


def test_cni_config_is_written_only_after_the_node_is_exposed(node: Node) -> None:
    node.refusals = ["no agreement on the addresses"]
    node.failures = [CniError(TRY_AGAIN, "no address yet")]
    node.offer("10.32.0.1/12")
    assert node.exposed == ["10.32.0.1/12"]
    assert [path.name for path in node.directory.iterdir()] == ["10-weave.conflist"]
    assert node.log == [
        "WARN this node is not ready for pods yet: no agreement on the addresses",
        "WARN this node is not ready for pods yet: no address yet",
    ]


def test_node_falls_back_to_any_address_if_the_requested_one_is_in_use(node: Node) -> None:
    node.failures = [CniError(REFUSED, "a pod has it")]
    node.offer("10.32.0.1/12")
    assert node.exposed == [""]
    assert node.log == ["ERRO this host cannot have 10.32.0.1/12 in the network: a pod has it"]
