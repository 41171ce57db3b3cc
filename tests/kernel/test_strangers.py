"""Tests that real agents do not allocate addresses that unmanaged devices already use, on the bridge or elsewhere."""

from __future__ import annotations

import ipaddress
import json
import os
from collections.abc import Iterator

import pytest

from adapters.command.lab.hosts import Lab
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
RANGE = "10.32.0.0/24,fd00:10:32::/64"
CONTAINERS = ("first", "second", "third", "claimer", "stranger")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    containers = [f"{host}.{name}" for host in "AB" for name in CONTAINERS]
    text = lab_file(f"wns{os.getpid()}", "AB", launch=(*consensus(2), "--ipalloc-range", RANGE), containers=containers)
    with quiet_lab(text) as found:
        yield found


def weave(lab: Lab, host: str, *words: str) -> str:
    done = lab.run(host, "weave", *words, timeout_s=TIMEOUT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


def attach(lab: Lab, host: str, container: str) -> list[str]:
    return weave(lab, host, "attach", str(lab.namespace(host, container).path)).split()


def plug_in(lab: Lab, host: str, *addresses: str) -> str:
    """Connect an unmanaged device to a host's bridge, and return its MAC address."""

    def do(place: str, *words: str) -> str:
        done = lab.run(place, "ip", *words)
        assert done.returncode == 0, (words, done.stderr)
        return done.stdout

    eventually(lambda: lab.run(host, "ip", "link", "show", "weave").returncode == 0, "the bridge")
    netns = lab.namespace(host, "stranger").path.name
    do(host, "link", "add", "odd", "type", "veth", "peer", "name", "eth0", "netns", netns)
    do(host, "link", "set", "odd", "master", "weave", "up")
    do(f"{host}.stranger", "link", "set", "eth0", "up")
    for address in addresses:
        how = ("nodad",) if ":" in address else ()
        do(f"{host}.stranger", "addr", "add", address, "dev", "eth0", *how)
    return str(json.loads(do(f"{host}.stranger", "-j", "link", "show", "eth0"))[0]["address"])


def after(address: str, count: int) -> str:
    return str(ipaddress.ip_address(address) + count)


def test_foreign_addresses_are_skipped_refused_and_shown_in_status(lab: Lab) -> None:
    four, six = attach(lab, "A", "first")
    mac = plug_in(lab, "A", f"{after(four, 1)}/24", f"{after(six, 2)}/64")
    # A device on the other host takes an upcoming address, and responds across the overlay.
    far = plug_in(lab, "B", f"{after(four, 3)}/24")
    eventually_contains(lambda: weave(lab, "A", "status", "connections"), "established")
    assert attach(lab, "A", "second") == [after(four, 2), after(six, 1)]
    assert attach(lab, "A", "third") == [after(four, 4), after(six, 3)]
    shown = weave(lab, "A", "status", "ipam")
    for address, who in ((after(four, 1), mac), (after(six, 2), mac), (after(four, 3), far)):
        assert f"address {address} is in use by an unknown device with MAC {who}: it will not be allocated" in shown
    path = str(lab.namespace("A", "claimer").path)
    refused = lab.run("A", "weave", "attach", f"{after(four, 1)}/24", path, timeout_s=TIMEOUT_S)
    assert refused.returncode == 1
    assert (
        f"address {after(four, 1)} is in use by an unknown device with MAC {mac}; remove it from that device"
        in refused.stderr
    )
    lab.run("A", "ip", "link", "del", "odd")
    assert weave(lab, "A", "attach", f"{after(four, 1)}/24", path).split() == [after(four, 1)]
