"""Tests the ports that `podman run -p` publishes."""

import asyncio
from typing import Any

import pytest

from adapters.agent.runtimes.cni.request import CniError
from adapters.agent.runtimes.netavark.published_ports import listeners_of
from core.kernel.nat_objects import Listener
from tests.unit.adapters.agent.runtimes.netavark.fake_agent import Agent

WEB = {"container_port": 80, "host_ip": "", "host_port": 8080, "protocol": "tcp", "range": 1}
"""As Podman writes `-p 8080:80`."""
WEB_LISTENER = Listener("tcp", "", 8080, (("10.32.0.2", 80),))


def test_published_ports_are_forwarded_to_the_container_until_teardown() -> None:
    agent = Agent()
    other = Listener("tcp", "", 9000, (("10.32.0.2", 90),))
    agent.kernel = (other,)
    assert agent.container(ports=[WEB])[0]
    assert agent.kernel == (WEB_LISTENER, other), "the listeners of an earlier agent are kept"
    assert agent.calls[-1] == "gateways 10.32.0.2/12", "the host must reach the container"
    agent.local_addresses = frozenset()
    agent.container("teardown", ports=[WEB])
    assert agent.kernel == ()


def test_ports_of_a_container_that_has_vanished_are_withdrawn() -> None:
    agent = Agent()
    agent.container(ports=[WEB])
    asyncio.run(agent.plugin.unpublish_stale())
    assert agent.kernel == (WEB_LISTENER,)
    agent.local_addresses = frozenset()
    agent.is_broken = True
    asyncio.run(agent.plugin.unpublish_stale())
    agent.is_broken = False
    asyncio.run(agent.plugin.unpublish_stale())
    assert agent.kernel == (), "the next call retried the removal"


def test_an_internal_network_publishes_nothing() -> None:
    agent = Agent()
    assert agent.container(network={"internal": True}, ports=[WEB])[0]
    assert agent.kernel == ()


def test_a_container_whose_ports_cannot_be_published_does_not_start() -> None:
    agent = Agent()
    agent.is_broken = True
    assert agent.container(ports=[WEB]) == (False, {"error": "weave: cannot publish ports: nft is not installed"})
    assert agent.calls[-1] == "undo eth0"


@pytest.mark.parametrize(
    ("mapping", "expected"),
    [
        ({}, [("tcp", "", 8080, ("10.32.0.2", 80), ("fd00::2", 80))]),
        ({"host_ip": "0.0.0.0"}, [("tcp", "", 8080, ("10.32.0.2", 80))]),
        ({"host_ip": "::1"}, [("tcp", "::1", 8080, ("fd00::2", 80))]),
        (
            {"range": 2, "protocol": "udp"},
            [("udp", "", 8080 + n, ("10.32.0.2", 80 + n), ("fd00::2", 80 + n)) for n in (0, 1)],
        ),
        (
            {"protocol": "tcp,udp", "host_ip": "127.0.0.1"},
            [(p, "127.0.0.1", 8080, ("10.32.0.2", 80)) for p in ("tcp", "udp")],
        ),
    ],
)
def test_podman_port_mappings_are_parsed_into_listeners(
    mapping: dict[str, object], expected: list[tuple[Any, ...]]
) -> None:
    payload = {"port_mappings": [{**WEB, **mapping}]}
    listeners = listeners_of(payload, ("10.32.0.2", "10.40.0.2", "fd00::2"))
    assert [(*listener.place, *listener.targets) for listener in listeners] == expected


@pytest.mark.parametrize(
    "mapping",
    [
        {"host_port": 0},
        {"range": 60_000},
        {"range": "x"},
        {"host_port": 65_535, "range": 2},
        {"host_ip": "x"},
        {"protocol": "x"},
    ],
)
def test_invalid_port_mapping_is_rejected(mapping: dict[str, object]) -> None:
    with pytest.raises(CniError, match=r"-p: "):
        listeners_of({"port_mappings": [{**WEB, **mapping}]}, ("10.32.0.2",))
