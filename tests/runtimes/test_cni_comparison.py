"""The standard plugin `bridge` is the oracle: after ADD, the inside of a pod belongs to its runtime.

`tuning` is the real plugin. gVisor, KubeVirt and Multus are imitated by the changes that they make.
"""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.runtimes.cni_world import CONFIG, STANDARD_PLUGINS, CniHost
from tests.runtimes.runtime_world import need
from tests.support.waiting import eventually

OTHER_MAC = "02:00:00:00:09:09"
Json = dict[str, Any]


class Pod:
    """A namespace that a plugin has attached as `eth0`."""

    def __init__(self, host: CniHost, config: Json) -> None:
        self._host, self._config = host, config
        self.id, self.netns = host.sandbox()
        self.result = host.must_invoke("ADD", self.id, self.netns, config=config)
        self.cidr = self.result["ips"][0]["address"]
        self.mac = self.result["interfaces"][-1]["mac"]

    def ip(self, *commands: str) -> str:
        return self._host.inside(self.netns, "sh", "-ec", "; ".join(f"ip {command}" for command in commands))

    def state(self) -> str:
        """Return its links, IPv4 addresses and routes, without the operational states, which settle by themselves."""
        links = "-o link | sed -E 's/NO-CARRIER,|,LOWER_UP|state [A-Z]+//g'"
        return self.ip(links, "-o -4 address", "-4 route | sed 's/linkdown//'")

    def tune(self, **settings: object) -> None:
        config = {"cniVersion": "1.0.0", "name": "tuned", "type": "tuning", "prevResult": self.result, **settings}
        self.result = self._host.must_invoke("ADD", self.id, self.netns, config=config)

    def passes_check(self) -> bool:
        return self._host.invoke("CHECK", self.id, self.netns, self._config | {"prevResult": self.result})[0] == 0

    def reaches(self, other: Pod) -> bool:
        ping = ("nsenter", f"--net={self.netns}", "ping", "-c1", "-W1", other.cidr.partition("/")[0])
        return self._host.lab.run("A", *ping).returncode == 0

    def delete(self) -> None:
        self._host.must_invoke("DEL", self.id, self.netns, config=self._config)


@pytest.fixture(scope="module")
def bridge(host: CniHost, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Json]:
    need(str(STANDARD_PLUGINS / "bridge"))
    ipam = {"type": "host-local", "subnet": "198.18.244.0/24", "dataDir": str(tmp_path_factory.mktemp("leases"))}
    yield {"cniVersion": "1.0.0", "name": "oracle", "type": "bridge", "isDefaultGateway": True, "ipam": ipam}
    host.lab.run("A", "ip", "link", "delete", "cni0")


@pytest.fixture(params=["bridge", "weave-net"])
def config(request: pytest.FixtureRequest, bridge: Json) -> Json:
    return bridge if request.param == "bridge" else CONFIG


@pytest.fixture
def backups(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Where `tuning` saves what it has replaced."""
    return str(tmp_path_factory.mktemp("tuning"))


def restart_agent(host: CniHost) -> None:
    """Restart the agent, and wait until it has compared all interfaces, which it shows by repairing one."""
    _, witness = host.sandbox()
    host.run("A", "weave", "attach", witness)
    host.run("A", "weave", "stop")
    host.inside(witness, "ip", "address", "flush", "ethwe")
    host.lab.launch("A")
    eventually(lambda: "224.0.0.0/4" in host.inside(witness, "ip", "route"))


def test_changes_inside_pods_outlast_a_restart_of_the_agent(host: CniHost, config: Json, backups: str) -> None:
    pods = sandboxed, guest, tuned, rerouted, client = [Pod(host, config) for _ in range(5)]
    sandboxed.ip(f"address del {sandboxed.cidr} dev eth0")
    guest.ip(
        *(f"address del {guest.cidr} dev eth0", "link set eth0 down"),
        *(f"link set eth0 name eth0-nic address {OTHER_MAC}", f"link add br0 up address {guest.mac} type bridge"),
        *("link set eth0-nic master br0 up", f"address add {guest.cidr} dev br0"),
    )
    tuned.tune(mtu=1300, mac="02:00:00:00:09:0a", dataDir=backups)
    rerouted.ip("route del default")
    before = [pod.state() for pod in pods]
    restart_agent(host)
    assert [pod.state() for pod in pods] == before
    for pod in (guest, tuned, rerouted):
        eventually(lambda pod=pod: client.reaches(pod))
    if config is CONFIG:
        assert all(f"{pod.mac} {pod.cidr}" in host.run("A", "weave", "ps") for pod in pods)
        guest.delete()
        assert "eth0-nic" not in guest.ip("link")


def test_check_passes_after_tuning_and_fails_without_an_address_or_a_route(
    host: CniHost, config: Json, backups: str
) -> None:
    tuned, unaddressed, unrouted, rerouted = (Pod(host, config) for _ in range(4))
    tuned.tune(mtu=1300, mac="02:00:00:00:09:0b", dataDir=backups)
    unaddressed.result["routes"] = []
    unaddressed.ip(f"address del {unaddressed.cidr} dev eth0")
    unrouted.ip("route del default")
    rerouted.ip(
        "link add net1 up type bridge", "address add 192.0.2.9/24 dev net1", "route replace default via 192.0.2.1"
    )
    rerouted.result["routes"] = []
    assert [pod.passes_check() for pod in (tuned, unaddressed, unrouted, rerouted)] == [True, False, False, True]


def test_check_passes_for_a_second_interface_whose_default_route_is_that_of_the_first(
    host: CniHost, bridge: Json
) -> None:
    pod = Pod(host, bridge)
    result = host.must_invoke("ADD", pod.id, pod.netns, CNI_IFNAME="net1")
    host.must_invoke("CHECK", pod.id, pod.netns, config=CONFIG | {"prevResult": result}, CNI_IFNAME="net1")
    assert "dev eth0" in pod.ip("route show default")


def test_pod_cannot_take_the_mac_address_of_another_by_setting_it(host: CniHost) -> None:
    changed, owner, client = (Pod(host, CONFIG) for _ in range(3))
    changed.ip(f"link set eth0 address {owner.mac}")
    restart_agent(host)
    eventually(lambda: client.reaches(owner))
    assert not changed.reaches(client)
    changed.delete()
