"""Tests the queries with which the CNI and netavark plugins read this host's attachments."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.runtimes.attachment_reader import AttachmentReader
from core.events import CommandReceived, SetWorkload
from core.facts.types import InterfaceRecord
from core.kernel.scope import Part
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.http.sample_hosts import attach, host_with_web
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import config


def reader_of(host: Driven, directory: Path) -> AttachmentReader:
    async def observe(_part: Part) -> tuple[object, ...]:
        return host.kernel.observe()

    kernel: Any = SimpleNamespace(observe=observe)
    return AttachmentReader(host.book.replica, host_settings(directory), kernel)


def test_network_has_only_the_interfaces_that_a_runtime_has_created_in_it(tmp_path: Path) -> None:
    host = host_with_web()
    attach(host, "a", "eth0", "10.32.0.8/24", settings=InterfaceRecord("weave", (), 0, ()))
    attach(host, "b", "eth0", "10.32.0.9/24", settings=InterfaceRecord("other", (), 0, ()))
    assert list(reader_of(host, tmp_path).created_in("weave")) == [("a", "eth0")]


def test_routes_of_an_interface_count_only_for_the_other_interfaces_of_its_container(tmp_path: Path) -> None:
    host = host_with_web()
    attach(host, "web", "eth1", "10.32.0.8/24", settings=InterfaceRecord("weave", ("0.0.0.0/0 10.32.0.1",), 0, ()))
    routed = map(reader_of(host, tmp_path).routed_by_others, [("web", "ethwe"), ("web", "eth1"), ("db", "ethwe")])
    assert list(routed) == [("0.0.0.0/0",), (), ()]


@pytest.mark.parametrize(("uid", "is_pod"), [("web", False), ("uid-of-the-pod", True)])
def test_container_is_a_pod_only_if_its_workload_has_another_uid(tmp_path: Path, uid: str, is_pod: bool) -> None:
    host = host_with_web()
    host.send_request(lambda request: CommandReceived(request, SetWorkload("web", "shop", "web", uid)))
    assert reader_of(host, tmp_path).is_pod("web") == is_pod


def test_objects_that_the_kernel_has_lost_are_named(tmp_path: Path) -> None:
    host = host_with_web()
    reader = reader_of(host, tmp_path)
    assert asyncio.run(reader.lacks(("web", "ethwe"))) == ""
    host.kernel = Driven(config(datapath=True)).kernel
    assert "10.32.0.7/24" in asyncio.run(reader.lacks(("web", "ethwe")))
