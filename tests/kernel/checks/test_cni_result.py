"""Tests which addresses and routes CNI's CHECK misses in a network namespace. It needs no agent."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from datapath.checks.cni_result import missing
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
SETUP = """
link add eth0 up type veth peer name eth1
link set eth1 up
address add 10.32.0.7/24 dev eth0
address add 10.33.0.7/24 dev eth1
route add default via 10.32.0.1
route add 192.0.2.0/24 via 10.32.0.1
route add 198.51.100.0/24 via 10.33.0.1
"""


@pytest.fixture(scope="module")
def netns() -> Iterator[str]:
    name = f"wncr{os.getpid()}"
    subprocess.run(("ip", "netns", "add", name), check=True)
    try:
        subprocess.run(("ip", "-n", name, "-batch", "-"), input=SETUP, text=True, check=True)
        yield f"/run/netns/{name}"
    finally:
        subprocess.run(("ip", "netns", "del", name), check=True)


@pytest.mark.parametrize(
    ("destination", "gateways", "is_present"),
    [
        pytest.param("192.0.2.0/24", ["10.32.0.1"], True, id="same gateway"),
        pytest.param("192.0.2.0/24", ["10.32.0.2"], False, id="wrong gateway"),
        pytest.param("0.0.0.0/0", ["10.32.0.2"], False, id="wrong default gateway"),
        pytest.param("192.0.2.0/24", [""], True, id="any gateway"),
        pytest.param("192.0.2.0/24", ["10.32.0.1", "10.32.0.2"], True, id="one of two gateways"),
        pytest.param("192.0.2.0/25", ["10.32.0.1"], False, id="only a wider route"),
        pytest.param("10.32.0.0/24", ["10.32.0.1"], True, id="connected subnet"),
        pytest.param("198.51.100.0/24", ["10.32.0.1"], True, id="another interface"),
    ],
)
def test_route_is_present_if_add_could_have_left_it_so(
    netns: str, destination: str, gateways: list[str], is_present: bool
) -> None:
    routes = [(destination, gateway) for gateway in gateways]
    assert missing(netns, "eth0", ["10.32.0.7/24"], routes) == (() if is_present else (f"route {destination}",))


def test_missing_interface_and_address_are_named(netns: str) -> None:
    assert missing(netns, "eth2", [], []) == ("interface eth2",)
    assert missing(netns, "eth0", ["10.33.0.7/24"], []) == ("address 10.33.0.7/24",)
