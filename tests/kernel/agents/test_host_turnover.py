"""Tests real agents under host turnover: cloud instances that disappear, and a first host that is reinstalled."""

import json
import os
import time

import pytest

from adapters.tools.lab.hosts import peer_name
from tests.kernel.edge_world import World
from tests.support.labs import NO_AGENT, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually, eventually_equal

pytestmark = [pytest.mark.nightly("starts many real agents"), NEEDS_PRIVILEGES]
NAME = f"wnt{os.getpid()}"
INSTANCES = [f"i{number}" for number in range(int(os.environ.get("WEAVE_TEST_INSTANCES", "4")))]
"""With `pytest -s`, the test prints how long each instance waited for its first address."""
PLAIN = ("--proxy=false", "--plugin=false", "--docker-api=")
STAR = lab_file(
    NAME,
    {"A": {"peers": []}, **dict.fromkeys(INSTANCES, NO_AGENT)},
    links=[("A", host) for host in INSTANCES],
    containers=[f"{host}.c" for host in INSTANCES],
    attached=("A.c",),
)
PAIR = f"""
lab = {{name = "{NAME}"}}
host = [{{name = "A", launch = false}}, {{name = "B", launch = false}}]
link = [{{a = "A", b = "B"}}]
container = [{{host = "A", name = "keeps"}}, {{host = "A", name = "yields"}}, {{host = "B", name = "old"}}]
"""


def launch(world: World, host: str, *args: str, identity: str = "") -> None:
    world.weave(host, "launch", *PLAIN, "--nickname", host, "--name", peer_name(NAME, identity or host), *args)


def shares(world: World, host: str) -> dict[str, int]:
    owned: dict[str, int] = {}
    for entry in json.loads(world.weave(host, "report"))["IPAM"]["Entries"]:
        owned[entry["Nickname"]] = owned.get(entry["Nickname"], 0) + entry["Size"]
    return owned


def addresses(world: World, location: str) -> list[str]:
    return [line.split()[3] for line in world.run(location, "ip", "-4", "-o", "addr", "show", "ethwe").splitlines()]


def test_each_vanished_instance_strands_only_a_block_of_256_addresses() -> None:
    with quiet_lab(STAR) as lab:
        world = World(lab)
        for number, host in enumerate(INSTANCES):
            launch(world, host, *["--ephemeral"] * (number % 2), "--no-dns", lab.address("A", host))
            start_s = time.monotonic()
            address = world.weave(host, "attach", world.path(f"{host}.c"))
            print(f"{host}: {address} after {time.monotonic() - start_s:.1f} s")
            lab.cut("A", host)
            world.weave(host, "stop")
        assert shares(world, "A") == {"A": (1 << 20) - 256 * len(INSTANCES), **dict.fromkeys(INSTANCES, 256)}


@pytest.mark.parametrize("identity", ["A", "A with a new machine id"])
def test_reinstalled_first_host_yields_a_conflicting_address_on_rejoin(identity: str) -> None:
    with quiet_lab(PAIR) as lab:
        world = World(lab)
        launch(world, "A")
        world.weave("A", "prime")
        launch(world, "B", lab.address("A", "B"))
        world.weave("B", "expose")
        world.weave("B", "attach", "10.32.0.2/12", world.path("B.old"))
        world.weave("B", "forget", lab.address("A", "B"))
        lab.cut("A", "B")
        world.weave("A", "reset", "--force")

        launch(world, "A", identity=identity)
        assert world.weave("A", "attach", world.path("A.keeps")) == "10.32.0.1"
        assert world.weave("A", "attach", world.path("A.yields")) == "10.32.0.2"
        world.weave("A", "dns-add", world.path("A.yields"), "-h", "yields.weave.local")
        lab.heal("A", "B")
        world.weave("B", "connect", lab.address("A", "B"))

        eventually(lambda: addresses(world, "A.yields") not in ([], ["10.32.0.2/12"]), "another address")
        eventually_equal(lambda: len(addresses(world, "A.yields")), 1)
        new = world.address("A.yields")
        assert (addresses(world, "A.keeps"), addresses(world, "B.old")) == (["10.32.0.1/12"], ["10.32.0.2/12"])
        for source, target in (("B.old", new), ("B.old", "10.32.0.1"), ("A.keeps", "10.32.0.2")):
            ping = (source, "ping", "-c1", "-W1", target)
            eventually(lambda ping=ping: world.try_to(*ping).returncode == 0, f"a reply from {target}")  # type: ignore[misc]
        eventually_equal(lambda: world.weave("B", "dns-lookup", "yields"), new)
        eventually_equal(
            lambda: [json.loads(world.weave(host, "report"))["Weavenet"]["Alarms"] for host in "AB"], [[], []]
        )
        assert f"has {new} in place of 10.32.0.2" in world.try_to("A", "weave", "doctor").stdout
