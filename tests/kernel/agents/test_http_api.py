"""Outages of real agents show as status codes until they are repaired, and all responses match the OpenAPI file."""

import errno
import os
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path

import pytest

from tests.kernel.edge_world import World
from tests.support.http_api import SPEC, get
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
METRICS_PORT = 6790
PASSWORD = "correct horse"
OPTIONS = ("--docker-api=", "--resolv-conf=/dev/null", f"--metrics-addr=127.0.0.1:{METRICS_PORT}")
HEALTHY, WARNED, DOWN = [200, 200, 200], [200, 200, 503], [503, 503, 503]


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    path = tmp_path_factory.mktemp("disk")
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=16m", "none", path), check=True)
    yield path
    subprocess.run(("umount", "--lazy", path), check=True)


@pytest.fixture(scope="module")
def world(disk: Path) -> Iterator[World]:
    """B dials A, and their traffic takes the sleeve, as it does behind NAT."""
    with quiet_lab(lab_file(f"wnha{os.getpid()}", "AB", launch=None, containers=("A.one", "B.two", "B.new"))) as lab:
        world = World(lab)
        drop(world, "nat", "udp dport 6784", "meta l4proto esp")
        world.weave("A", "launch", *OPTIONS, "--name=::1", "--nickname=A", f"--password={PASSWORD}")
        launch_b(world, disk, PASSWORD)
        lab.attach("A", "one")
        lab.attach("B", "two")
        world.weave("B", "dns-add", "10.32.0.9", "-h", "two.weave.local")
        wait_until_healthy(world)
        yield world


def launch_b(world: World, disk: Path, password: str) -> None:
    own = ("--name=::2", "--nickname=B", f"--data-dir={disk}", f"--password={password}")
    world.weave("B", "launch", *OPTIONS, *own, world.lab.address("A", "B"))


def drop(world: World, name: str, *matches: str) -> None:
    """Drop packets on their way to and from B, until the table `test_NAME` is deleted."""
    rules = "".join(f"oifname != lo iifname != lo {match} drop; " for match in matches)
    chains = (f"chain {hook} {{ type filter hook {hook} priority -10; {rules}}}; " for hook in ("input", "output"))
    world.run("B", "nft", f"table inet test_{name} {{ {''.join(chains)}}}")


def codes(world: World, host: str, port: int = 6784) -> list[int]:
    return [get(world.path(host), f"/healthz{query}", port=port)[0] for query in ("", "?level=error", "?level=warning")]


def failures(world: World, host: str) -> list[str]:
    return list(get(world.path(host), "/healthz")[1]["failures"])


def wait_until_healthy(world: World) -> None:
    eventually_equal(lambda: codes(world, "A") + codes(world, "B"), HEALTHY * 2, timeout_s=SLOW_TIMEOUT_S)


def check_all_routes(world: World, host: str, expected: list[int]) -> list[str]:
    """Validate every route on the addresses that serve it, and return the kinds of the report's problems."""
    ports = {"": (6784,), "status": (6784, 6782), "metrics": (6784, 6782, METRICS_PORT)}
    for path, item in SPEC["paths"].items():
        for port in ports["".join(item["get"].get("tags", ()))]:
            get(world.path(host), path, port=port, id="x", ip="10.32.0.0", plen=12)
    eventually_equal(lambda: codes(world, host, METRICS_PORT), expected)
    assert get(world.path(host), "/readyz")[0] == 200
    return [problem["kind"] for problem in get(world.path(host), "/report")[1]["Weavenet"]["Problems"]]


@pytest.mark.nightly("a further transport")
def test_network_on_the_sleeve_is_healthy_at_every_level(world: World) -> None:
    eventually_equal(lambda: get(world.path("A"), "/hosts")[1][1]["Transport"], "sleeve")
    assert check_all_routes(world, "A", HEALTHY) == []


def test_full_disk_fails_only_its_host(world: World, disk: Path) -> None:
    # Commits would otherwise succeed until they have filled the preallocated log.
    with closing(sqlite3.connect(next(disk.rglob("journal.db")))) as journal:
        eventually_equal(lambda: journal.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone(), (0, 0, 0))
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        (disk / "logs").write_bytes(bytes(16 << 20))
    assert world.try_to("B", "weave", "attach", world.path("B.new")).returncode == 1
    eventually_equal(lambda: failures(world, "B"), ["attach"])
    eventually(lambda: "is nearly full" in get(world.path("B"), "/status")[1])
    assert "journal-unwritable" in check_all_routes(world, "B", DOWN)
    assert failures(world, "A") == []
    assert "peer-journal-unwritable" in check_all_routes(world, "A", WARNED)
    (disk / "logs").unlink()
    eventually_equal(lambda: codes(world, "A"), HEALTHY, timeout_s=SLOW_TIMEOUT_S)
    wait_until_healthy(world)


def test_lost_host_fails_the_other_only_with_a_level(world: World) -> None:
    def is_noticed() -> bool:
        assert failures(world, "A") == [], "also while the connection is timing out"
        return codes(world, "A") == WARNED and "Warning: B is unreachable" in get(world.path("A"), "/status")[1]

    drop(world, "lost", "")
    eventually(is_noticed, timeout_s=SLOW_TIMEOUT_S)
    assert "peer-unreachable" in check_all_routes(world, "A", WARNED)
    world.run("B", "nft", "delete table inet test_lost")
    wait_until_healthy(world)


def test_host_whose_traffic_is_blocked_cannot_forward(world: World) -> None:
    # Only the control connection is spared: a TCP stream from an earlier outage would still carry the traffic.
    lines = (get(world.path(host), "/report")[1]["Router"]["Connections"] for host in "AB")
    (address,) = (line["Address"] for line in chain(*lines) if line["State"] == "established" and not line["Outbound"])
    port = address.rpartition(":")[2]
    drop(world, "blocked", "meta l4proto udp", f"tcp dport 6783 tcp sport != {port}")
    eventually_equal(lambda: failures(world, "B"), ["forward"], timeout_s=SLOW_TIMEOUT_S)
    world.run("B", "nft", "delete table inet test_blocked")
    wait_until_healthy(world)


def test_wrong_password_fails_only_the_rejected_host(world: World, disk: Path) -> None:
    world.weave("B", "stop")
    launch_b(world, disk, "incorrect horse")
    eventually_equal(lambda: failures(world, "B"), ["join"])
    assert check_all_routes(world, "B", DOWN)
    assert failures(world, "A") == []
    world.weave("B", "stop")
    launch_b(world, disk, PASSWORD)
    wait_until_healthy(world)
