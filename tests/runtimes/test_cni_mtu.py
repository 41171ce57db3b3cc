"""Tests the warning about a CNI container whose MTU differs from the network's."""

from tests.runtimes.cni_world import CONFIG, CniHost
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


def test_configured_mtu_is_reported_until_the_container_restarts_without_it(host: CniHost) -> None:
    def is_reported() -> bool:
        return "the MTU is 1234 in narrow, " in host.lab.run("A", "weave", "status", timeout_s=TIMEOUT_S).stdout

    _, netns = host.sandbox()
    host.must_invoke("ADD", "narrow", netns, config=CONFIG | {"mtu": 1234})
    eventually(is_reported, "the warning")
    host.must_invoke("DEL", "narrow", netns)
    host.must_invoke("ADD", "narrow", netns)
    assert not is_reported()
    host.must_invoke("DEL", "narrow", netns)
