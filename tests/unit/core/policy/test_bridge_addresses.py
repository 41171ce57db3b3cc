"""Tests that selectors match this host's containers by their addresses on Docker's bridges."""

from core.containers.description import STOPPED, Endpoint
from core.events import PolicySet, SetWorkload
from core.kernel.policy_objects import ANY_CLASS, PolicyPort, verdict
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import TCP, policy

PROXY, PROXY_IPV6, OTHER = "172.19.0.2", "fd00:19::2", "172.19.0.3"
BY_LABEL = {"podSelector": {"matchLabels": {"app": "proxy"}}}


class Site(DockerHost):
    """The containers `site`, `proxy` and `other` share a bridge."""

    def __init__(self, *peers: object) -> None:
        super().__init__()
        for name, address in (("site", "172.19.0.9"), ("proxy", PROXY), ("other", OTHER)):
            self.attach(name)
            self.command(SetWorkload(name, "default", name, name, (f"app={name}",)))
            self.connect(name, address, ipv6_address=PROXY_IPV6 if name == "proxy" else "")
        spec = {"podSelector": {"matchLabels": {"app": "site"}}, "ingress": [{"from": peers}]}
        self.command(PolicySet((policy("site", spec),), "anna"))

    def connect(self, name: str, address: str, *, is_bridge: bool = True, ipv6_address: str = "") -> None:
        endpoint = Endpoint("local", "e", f"{address}/24", is_bridge=is_bridge, ipv6_address=ipv6_address)
        self.describe(name, endpoints=(endpoint,))
        self.settle()

    def port(self, name: str) -> PolicyPort:
        return next(it for it in self.kernel.observe() if isinstance(it, PolicyPort) and it.container == name)

    def admits(self, address: str) -> bool:
        entry = self.kernel.policy.get(("bridge", address))
        return verdict(self.kernel.policy, self.port("site").into, entry.class_id if entry else ANY_CLASS, TCP, 80)


def test_selector_admits_the_addresses_of_its_container_on_bridges_only() -> None:
    host = Site(BY_LABEL)
    assert list(map(host.admits, (PROXY, PROXY_IPV6, OTHER))) == [True, True, False]
    assert host.port("proxy").bridge_addresses == (PROXY, PROXY_IPV6)
    assert ("address", PROXY) not in host.kernel.policy


def test_block_is_compared_with_the_address_on_the_bridge() -> None:
    host = Site({"ipBlock": {"cidr": f"{OTHER}/32"}}, {"ipBlock": {"cidr": "10.0.0.0/8"}})
    assert list(map(host.admits, (PROXY, OTHER))) == [False, True]


def test_class_follows_the_labels_and_the_address() -> None:
    host = Site(BY_LABEL)
    host.command(SetWorkload("other", "default", "other", "other", ("app=proxy",)))
    assert host.admits(OTHER)
    host.connect("other", "172.19.0.4")
    assert list(map(host.admits, (OTHER, "172.19.0.4"))) == [False, True]
    host.connect("other", "172.19.0.4", is_bridge=False)
    assert (host.admits("172.19.0.4"), host.port("other").bridge_addresses) == (False, ())


def test_address_with_two_holders_has_no_class_until_one_has_gone() -> None:
    host = Site(BY_LABEL)
    host.connect("other", PROXY)
    assert not host.admits(PROXY)
    host.describe("other", STOPPED)
    assert host.admits(PROXY)
