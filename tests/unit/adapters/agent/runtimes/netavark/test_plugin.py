"""Tests the plugin for netavark, Podman's network backend: its requests to the agent and its responses."""

from __future__ import annotations

import asyncio
import errno
import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from adapters.agent.runtimes.cni.configuration import RequestedInterface
from adapters.agent.runtimes.cni.request import REFUSED, CniError
from adapters.agent.runtimes.cni.versions import Interface, Result
from adapters.agent.runtimes.keyed_locks import KeyedLocks
from adapters.agent.runtimes.netavark.plugin import NetavarkPlugin
from adapters.agent.runtimes.netavark.published_ports import PublishedPorts, listeners_of
from core.ipam.address_range import universe_of
from core.kernel.nat_objects import Listener
from core.kernel.plan import AttachmentId
from tests.unit.core.playbook import config

ID = "e3" * 32
NETNS = "/run/netns/netns-1"
NETWORK = {
    "name": "weave",
    "id": "77" * 32,
    "driver": "weave-net",
    "created": "0001-01-01T00:00:00Z",
    "ipv6_enabled": False,
    "internal": False,
    "dns_enabled": True,
}
"""As Podman 5.8 writes it for `podman network create --driver weave-net weave`."""
OPTIONS = {"aliases": ["www", ID[:12]], "interface_name": "eth0", "static_ips": None, "static_mac": None}
GATEWAY = "10.32.0.1"
WWW = "www.weave.local."


class Agent:
    """A fake connector and state that assign every container an address, unless `refusal` is set."""

    def __init__(self) -> None:
        self.config = replace(config(datapath=True), universe=universe_of("10.32.0.0/12"))
        self.turns = KeyedLocks()
        self.calls: list[str] = []
        self.requested: list[RequestedInterface] = []
        self.refusal = ""
        self.kernel: tuple[Listener, ...] = ()
        self.is_broken = False
        self.local_addresses = frozenset({"10.32.0.2"})
        self.runtime = "/run/other"
        ports = PublishedPorts(self, self)  # type: ignore[arg-type]  # a fake
        self.plugin = NetavarkPlugin(self, self, self, ports)  # type: ignore[arg-type]  # a fake

    async def connect(
        self, attachment: AttachmentId, netns: str, network: str, interface: RequestedInterface
    ) -> Result:
        self.calls.append(f"connect {attachment[0][:4]} {attachment[1]} {netns} {network}")
        self.requested.append(interface)
        if self.refusal:
            raise CniError(REFUSED, self.refusal)
        interfaces = Interface("vethwepl1"), Interface("eth0", "02:00:00:00:00:01", 1376, netns)
        return Result(
            interfaces,
            (("10.32.0.2/12", GATEWAY),),
            tuple((destination, GATEWAY) for destination, _ in interface.routes or ()),
        )

    async def remove(self, attachment: AttachmentId, *, is_chosen: bool) -> None:
        self.calls.append(f"remove {attachment[1]}{' chosen' if is_chosen else ''}")

    async def undo(self, attachment: AttachmentId) -> None:
        self.calls.append(f"undo {attachment[1]}")

    async def gateways(self, addresses: tuple[str, ...]) -> dict[bool, str]:
        self.calls.append(f"gateways {' '.join(addresses)}")
        return {}

    async def run_on_kernel_thread(self, work: Callable[[], object]) -> object:
        return work()

    def observe(self) -> tuple[Listener, ...]:
        return self.kernel

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        if self.is_broken:
            raise OSError(errno.ENOPKG, "nft is not installed")
        self.kernel = wanted

    def addresses(self) -> frozenset[str]:
        return self.local_addresses

    def exposed(self) -> tuple[str, ...]:
        return (f"{GATEWAY}/12", "10.40.0.9/16")

    def answer(self, command: str, payload: object, netns: str = "") -> tuple[bool, Any]:
        """Return the plugin's response."""
        text = payload if isinstance(payload, str) else json.dumps(payload)
        return asyncio.run(self.plugin.answer(f"COMMAND={command}\nNETNS={netns}\n\n{text}".encode()))

    def container(
        self, command: str = "setup", network: object = None, ports: object = None, **options: object
    ) -> tuple[bool, Any]:
        """Return the plugin's response for the container `web`."""
        payload = {
            "container_id": ID,
            "container_name": "web",
            "port_mappings": ports,
            "network": {**NETWORK, **(network if isinstance(network, dict) else {})},
            "network_options": {**OPTIONS, **options},
        }
        return self.answer(command, payload, NETNS)

    def create_network(self, **network: object) -> Any:
        """Return the network that the plugin creates, or its error."""
        is_ok, output = self.answer("create", {**NETWORK, **network})
        return output if is_ok else output["error"]


def test_setup_returns_the_interface_gateway_and_dns_server() -> None:
    agent = Agent()
    is_ok, output = agent.container()
    assert is_ok
    assert output == {
        "interfaces": {
            "eth0": {
                "mac_address": "02:00:00:00:00:01",
                "subnets": [{"ipnet": "10.32.0.2/12", "gateway": GATEWAY}],
            }
        },
        "dns_server_ips": ["169.254.53.53"],
        "dns_search_domains": ["weave.local"],
    }
    assert agent.calls == [f"connect e3e3 eth0 {NETNS} netavark/weave"]
    (interface,) = agent.requested
    assert (interface.addresses, interface.routes) == ((), (("0.0.0.0/0", ""),))
    assert interface.names == ("web.weave.local.", WWW), "the short container ID is not registered"


@pytest.mark.parametrize(
    ("name", "names"),
    [("web.1", ("web.1.weave.local.", WWW)), ("web.weave.local", ("web.weave.local.", WWW)), ("", (WWW,))],
)
def test_container_name_and_aliases_are_registered_in_the_weave_domain(name: str, names: tuple[str, ...]) -> None:
    agent = Agent()
    payload = {"container_id": ID, "container_name": name, "network": NETWORK, "network_options": OPTIONS}
    agent.answer("setup", payload, NETNS)
    assert agent.requested[0].names == names


def test_static_ip_mac_and_mtu_are_applied() -> None:
    agent = Agent()
    options = {"static_ips": ["10.32.7.7"], "static_mac": "02:00:00:00:00:AA", "options": {"mtu": "1300"}}
    assert agent.container(network={"options": {"mtu": "1200"}}, **options)[0]
    (interface,) = agent.requested
    assert (interface.addresses, interface.mac, interface.mtu) == (("10.32.7.7/12",), "02:00:00:00:00:aa", 1300)


def test_a_container_gets_an_address_of_each_subnet() -> None:
    agent = Agent()
    subnets = [{"subnet": "10.40.0.0/16", "gateway": "10.40.0.1"}, {"subnet": "10.41.0.0/16"}]
    assert agent.container(network={"subnets": subnets}, static_ips=["10.41.0.5"])[0]
    assert agent.requested[0].addresses == ("10.41.0.5/16", "net:10.40.0.0/16")
    is_ok, output = agent.container(network={"subnets": subnets}, static_ips=["10.32.7.7"])
    assert (is_ok, output) == (
        False,
        {
            "error": "weave: --ip 10.32.7.7 is not in any subnet of the network; "
            "its subnets are: 10.40.0.0/16, 10.41.0.0/16"
        },
    )


@pytest.mark.parametrize("network", [{"internal": True}, {"options": {"no_default_route": "true"}}])
def test_network_without_a_default_route_gets_only_its_configured_routes(network: dict[str, object]) -> None:
    agent = Agent()
    routes = [{"destination": "10.9.0.0/16", "gateway": "10.32.0.9", "metric": None}]
    agent.container(network={**network, "routes": routes})
    assert agent.requested[0].routes == (("10.9.0.0/16", "10.32.0.9"),)


def test_internal_network_has_no_dns_server() -> None:
    output = Agent().container(network={"internal": True})[1]
    assert (output["dns_server_ips"], output["dns_search_domains"]) == ([], [])


def test_disabled_dns_yields_no_dns_server_and_no_records() -> None:
    agent = Agent()
    assert agent.container(network={"options": {"dns": "false"}})[1]["dns_server_ips"] == []
    assert agent.requested[0].names == ()


def test_failed_setup_is_undone_and_reported_in_the_netavark_format() -> None:
    agent = Agent()
    agent.refusal = f"address 10.32.7.7 is already owned by {ID}"
    message = f"weave: address 10.32.7.7 is already owned by {ID[:12]}"
    assert agent.container() == (False, {"error": message}), "as 'podman ps' shows it"
    assert agent.calls[-1] == "undo eth0"


def test_teardown_prints_nothing_and_releases_a_static_address_immediately() -> None:
    agent = Agent()
    assert agent.container("teardown") == (True, None)
    agent.container("teardown", static_ips=["10.32.7.7"])
    assert agent.calls == ["remove eth0", "remove eth0 chosen"]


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


def test_create_disables_the_ipam_of_podman() -> None:
    network_config = Agent().create_network()
    assert network_config["ipam_options"] == {"driver": "none"}
    assert {name: network_config[name] for name in ("name", "id", "driver")} == {
        name: NETWORK[name] for name in ("name", "id", "driver")
    }
    assert network_config["options"] == {"weaveRuntimeDir": "/run/other"}


def test_create_sets_the_exposed_host_address_as_gateway_unless_internal() -> None:
    agent = Agent()
    assert agent.create_network(subnets=[{"subnet": "10.40.0.0/16"}])["subnets"] == [
        {"subnet": "10.40.0.0/16", "gateway": "10.40.0.9"}
    ]
    assert agent.calls == ["gateways net:10.40.0.0/16"]
    assert agent.create_network(subnets=[{"subnet": "10.41.0.0/16"}], internal=True)["subnets"] == [
        {"subnet": "10.41.0.0/16"}
    ]


def test_create_records_disabled_dns_except_for_compose_networks() -> None:
    agent = Agent()
    assert agent.create_network(dns_enabled=False)["options"]["dns"] == "false"
    labels = {"com.docker.compose.network": "default"}
    assert "dns" not in agent.create_network(dns_enabled=False, labels=labels)["options"], (
        "Compose does not mean to disable DNS"
    )


@pytest.mark.parametrize(
    ("network", "message"),
    [
        ({"subnets": [{"subnet": "10.90.0.0/16"}]}, "out of bounds"),
        ({"subnets": [{"subnet": "10.40.0.0/16", "gateway": "10.40.0.9"}]}, "--gateway is not supported"),
        ({"subnets": [{"subnet": "10.40.0.0/16", "lease_range": {"start_ip": "10.40.0.9"}}]}, "--ip-range is not"),
        ({"subnets": [{}]}, "--subnet: "),
        ({"subnets": "10.40.0.0/16"}, "subnets must be a list"),
        ({"ipv6_enabled": True}, "--ipv6 requires"),
        ({"ipam_options": {"driver": "host-local"}}, "--ipam-driver is not supported"),
        ({"network_interface": "br0"}, "--interface-name is not supported"),
        ({"options": {"vlan": "7"}}, "unknown option 'vlan'"),
        ({"options": {"mtu": "big"}}, "mtu must be a number of bytes, not 'big'"),
        ({"options": {"no_default_route": "yes"}}, "no_default_route must be true or false, not 'yes'"),
        ({"options": []}, "options must be a JSON object"),
        ({"routes": [{"destination": "10.9.0.0/16", "gateway": "10.32.0.9", "metric": 5}]}, "--route takes"),
        ({"routes": [{"destination": "there", "gateway": "10.32.0.9"}]}, "--route: "),
    ],
)
def test_create_rejects_unsupported_or_invalid_network_options(network: dict[str, object], message: str) -> None:
    assert message in Agent().create_network(**network)


@pytest.mark.parametrize(
    "payload",
    [
        *("", "[]", "{", "{}", '{"container_id": "c1"}', '{"network": 1}'),
        '{"container_id": "c1", "network_options": {"interface_name": "eth0"}}',
        '{"container_id": "c1", "network_options": {"interface_name": "eth0", "static_ips": 7, "aliases": 7}}',
    ],
)
@pytest.mark.parametrize("command", ["setup", "teardown", "create", "jump", ""])
def test_malformed_input_never_crashes_the_plugin(command: str, payload: str) -> None:
    is_ok, output = Agent().answer(command, payload)
    assert is_ok or output["error"].startswith("weave: ")
