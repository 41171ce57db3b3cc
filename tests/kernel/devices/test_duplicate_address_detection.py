"""Tests that real agents do not allocate addresses that unmanaged devices already use, on the bridge or elsewhere."""

import ipaddress
import json
import os
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains

pytestmark = NEEDS_PRIVILEGES
RANGE = "10.32.0.0/24,fd00:10:32::/64"
CONTAINERS = ("first", "second", "third", "claimer", "stranger")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    containers = [f"{host}.{name}" for host in "AB" for name in CONTAINERS]
    text = lab_file(f"wns{os.getpid()}", "AB", launch=(*consensus(2), "--ipalloc-range", RANGE), containers=containers)
    with quiet_lab(text) as lab:
        yield lab


def weave(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


def attach(lab: Lab, host: str, container: str) -> list[str]:
    return weave(lab, host, "attach", str(lab.namespace(host, container).path)).split()


def plug_in(lab: Lab, host: str, *addresses: str) -> str:
    """Connect an unmanaged device to a host's bridge, and return its MAC address."""

    def ip(location: str, *args: str) -> str:
        result = lab.run(location, "ip", *args)
        assert result.returncode == 0, (args, result.stderr)
        return result.stdout

    eventually(lambda: lab.run(host, "ip", "link", "show", "weave").returncode == 0, "the bridge")
    netns = lab.namespace(host, "stranger").path.name
    ip(host, "link", "add", "odd", "type", "veth", "peer", "name", "eth0", "netns", netns)
    ip(host, "link", "set", "odd", "master", "weave", "up")
    ip(f"{host}.stranger", "link", "set", "eth0", "up")
    for address in addresses:
        flags = ("nodad",) if ":" in address else ()
        ip(f"{host}.stranger", "addr", "add", address, "dev", "eth0", *flags)
    return str(json.loads(ip(f"{host}.stranger", "-j", "link", "show", "eth0"))[0]["address"])


def after(address: str, count: int) -> str:
    return str(ipaddress.ip_address(address) + count)


def test_foreign_addresses_are_skipped_refused_and_shown_in_status(lab: Lab) -> None:
    ipv4, ipv6 = attach(lab, "A", "first")
    mac = plug_in(lab, "A", f"{after(ipv4, 1)}/24", f"{after(ipv6, 2)}/64")
    # A device on the other host takes an upcoming address, and responds across the overlay.
    remote_mac = plug_in(lab, "B", f"{after(ipv4, 3)}/24")
    eventually_contains(lambda: weave(lab, "A", "status", "connections"), "established")
    assert attach(lab, "A", "second") == [after(ipv4, 2), after(ipv6, 1)]
    assert attach(lab, "A", "third") == [after(ipv4, 4), after(ipv6, 3)]
    status = weave(lab, "A", "status", "ipam")
    for address, owner_mac in ((after(ipv4, 1), mac), (after(ipv6, 2), mac), (after(ipv4, 3), remote_mac)):
        assert (
            f"address {address} is in use by an unknown device with MAC {owner_mac}: it will not be allocated" in status
        )
    path = str(lab.namespace("A", "claimer").path)
    refused = lab.run("A", "weave", "attach", f"{after(ipv4, 1)}/24", path, timeout_s=TIMEOUT_S)
    assert refused.returncode == 1
    assert (
        f"address {after(ipv4, 1)} is in use by an unknown device with MAC {mac}; remove it from that device"
        in refused.stderr
    )
    lab.run("A", "ip", "link", "del", "odd")
    assert weave(lab, "A", "attach", f"{after(ipv4, 1)}/24", path).split() == [after(ipv4, 1)]
