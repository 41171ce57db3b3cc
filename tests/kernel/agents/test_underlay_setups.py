"""Tests two real agents in common host setups: low-MTU links, additional addresses, and a shared LAN."""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kernel.edge_world import World
from tests.support.labs import quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
TEXT = f"""
lab = {{name = "wnh{os.getpid()}", launch = ["--no-dns", "--ipalloc-init", "consensus=2"]}}
host = [{{name = "A", peers = ["B"]}}, {{name = "B", peers = ["A"]}}, {{name = "lan", launch = false}}]
link = [{{a = "A", b = "B"}}, {{a = "A", b = "lan"}}, {{a = "B", b = "lan"}}]
container = [{{host = "A", name = "a", attach = true}}, {{host = "B", name = "b", attach = true}}]
"""


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab:
        yield World(lab)


def ip(world: World, location: str, *lines: str) -> str:
    return "".join(world.run(location, "ip", *line.split()) for line in lines)


def reaches(world: World, location: str, *args: str) -> bool:
    return world.try_to(location, "ping", "-c1", "-W1", *args).returncode == 0


def test_ipblock_policy_matches_a_host_by_any_of_its_addresses(world: World, tmp_path: Path) -> None:
    target, file = world.address("A.a"), tmp_path / "policy.json"
    world.weave("B", "expose")
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "hosts"}}
    for host, peer in (("A", "B"), ("B", "A"), ("lan", "B"), ("B", "lan")):
        rule = {"from": [{"ipBlock": {"cidr": f"{world.lab.address(host, peer)}/32"}}]}
        file.write_text(json.dumps({**head, "spec": {"podSelector": {}, "ingress": [rule]}}))
        world.weave("A", "policy", "apply", str(file))
        eventually_equal(lambda: reaches(world, "B", target), host == "B")
    assert not reaches(world, "B.b", target)
    world.weave("A", "policy", "rm", "hosts")


def test_mtu_follows_the_underlay_and_keeps_container_addresses_and_routes(world: World) -> None:
    ip(world, "A.a", "addr add 10.47.0.9/12 dev ethwe", "route add 192.0.2.0/24 dev ethwe")
    for host, device in (("A", "to-B"), ("B", "to-A")):
        ip(world, host, f"link set {device} mtu 1280")
    eventually_equal(
        lambda: all("mtu 1156" in ip(world, container, "link show ethwe") for container in ("A.a", "B.b")), True
    )
    eventually_equal(lambda: {"fastdp", "mtu=1156"} <= {*world.weave("A", "status", "connections").split()}, True)
    eventually_equal(lambda: reaches(world, "B.b", "-Mdo", "-s1128", "10.47.0.9"), True)
    assert "192.0.2.0/24" in ip(world, "A.a", "route")


def test_the_second_link_to_a_lan_is_blocked_until_the_first_fails(world: World) -> None:
    for host, ports in (("lan", ("to-A", "to-B")), ("A", ("to-lan",)), ("B", ("to-lan",))):
        ip(world, host, "link add br0 up type bridge", *(f"link set {port} master br0" for port in ports))
    ip(world, "lan", "addr add 10.47.0.77/12 dev br0")
    for host in "AB":
        world.weave(host, "attach-bridge", "br0")

    def blocked() -> list[str]:
        return [host for host in "AB" if "the link to br0 creates a loop" in world.weave(host, "status")]

    eventually_equal(lambda: len(blocked()) == 1 and reaches(world, "lan", world.address("B.b")), True)
    eventually_equal(lambda: len(blocked()), 1)
    (spare,) = blocked()
    assert "state listening" in world.run(spare, "bridge", "link", "show", "dev", "vethweblbr0")
    ip(world, "A" if spare == "B" else "B", "link set to-lan down")
    eventually_equal(blocked, [])
    ip(world, "lan", "neigh flush dev br0")
    eventually_equal(lambda: all(reaches(world, "lan", world.address(container)) for container in ("A.a", "B.b")), True)


def test_the_mtu_that_attach_bridge_and_the_doctor_name_lets_a_guest_send_full_frames(world: World) -> None:
    target = world.address("B.b")
    world.lab.add_container("A", "guest")
    ip(
        world,
        "A",
        "link add br1 up type bridge",
        f"link add tap type veth peer eth0 netns {world.lab.namespace('A', 'guest').path}",
        "link set tap master br1 up",
    )
    ip(world, "A.guest", "addr add 10.47.0.78/12 dev eth0", "link set eth0 up")
    warning = world.try_to("A", "weave", "attach-bridge", "br1").stderr
    (advice,) = re.findall(r"set MTU \d+ in every guest, and run 'ip link set br1 mtu \d+'", warning)
    assert advice in world.try_to("A", "weave", "doctor").stdout
    eventually_equal(lambda: reaches(world, "A.guest", target), True)
    assert not reaches(world, "A.guest", "-Mdo", "-s1472", target)

    mtu = advice.split()[2]
    ip(world, "A.guest", f"link set eth0 mtu {mtu}")
    ip(world, "A", f"link set br1 mtu {mtu}")
    eventually_equal(lambda: reaches(world, "A.guest", "-Mdo", f"-s{int(mtu) - 28}", target), True)
    assert world.try_to("A", "weave", "attach-bridge", "br1").stderr == ""
    assert "br1" not in world.try_to("A", "weave", "doctor").stdout
