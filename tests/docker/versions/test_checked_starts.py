"""Tests that no start gives a service the wrong data, with the oldest and the newest Docker."""

from collections.abc import Iterator

import pytest

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER, InstalledDockerHost
from tests.docker.versions.compose_directory import IDLE, Directory, on_both
from tests.docker.versions.docker_pair import Pair, cut_power, docker_pair, reboot, remove_containers
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support import debian_root
from tests.support.waiting import eventually, eventually_contains

SERVER = IDLE | {"restart": "unless-stopped"}
DB = SERVER | {"volumes": ["data:/data"]}
FILLS = SERVER | {"command": ["sh", "-c", "touch /data/init; exec sleep 9999"]}
"""It initialises an empty directory at once, as a database does."""
HEALTH = "busybox wget -qO- http://127.0.0.1:6784/healthz?project="


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def launched(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with docker_pair(request.param, tmp_path_factory.mktemp("starts")) as pair:
        yield pair


@pytest.fixture
def pair(launched: Pair) -> Iterator[Pair]:
    for host in (host for host in launched if isinstance(host, InstalledDockerHost)):
        # Debian 12 has only Compose 1, and a power cut removes this one again.
        host("install", "-D", str(debian_root.compose()), "/usr/local/lib/docker/cli-plugins/docker-compose")
    yield launched
    remove_containers(launched)


def await_refusal(directory: Directory, project: str, reason: str) -> None:
    eventually_contains(lambda: directory.try_run("weave doctor").stdout, reason)
    assert f"{project}-db-1" not in directory.host.running()


def test_plain_compose_starts_no_second_database(pair: Pair) -> None:
    a, b = on_both(pair, "habit", {"app": SERVER, "db": DB}, volumes={"data": {}})
    for directory in (b, a):
        directory("weave compose-up $A=app $B=db")
    for _ in range(2):
        a("docker compose -f compose.yaml down; docker compose -f compose.yaml up -d")
        await_refusal(a, "habit", f"db has its data on {b.host.name}")
    a("weave compose-up")

    services = {"app": SERVER, "db": DB, "queue": SERVER | {"volumes": ["jobs:/data"]}, "cache": SERVER}
    a, b = on_both(pair, "habit", services, volumes={"data": {}, "jobs": {}})
    assert "queue has data and is not placed yet" in a.refusal("docker compose up -d queue")
    a("docker compose up -d cache")


def test_a_boot_starts_a_database_only_on_its_disk_and_never_where_it_was_abandoned(pair: Pair) -> None:
    mount = "mount --bind /var/lib/disk /var/lib/mount"
    late = Directory(pair, 1, "late", {"db": FILLS | {"volumes": ["/var/lib/mount:/data"]}})
    late(f"mkdir /var/lib/disk /var/lib/mount; echo orders >/var/lib/disk/rows; {mount}; weave compose-up $B")
    a, b = on_both(pair, "moved", {"app": SERVER, "db": DB}, volumes={"data": {}})
    for directory in (b, a):
        directory("weave compose-up $A=app $B=db")
    eventually_contains(
        lambda: a("busybox wget -qO- http://127.0.0.1:6784/projects/data"), '"Used": ["/var/lib/mount"]'
    )

    reboot(pair, 1)
    await_refusal(late, "late", "db writes to the disk or share at /var/lib/mount, which is not mounted")
    assert "Not mounted: /var/lib/mount" in late("weave status")
    late("touch /var/lib/mount/stray")
    late.refusal("weave compose-up --force")
    # Docker 29.0 to 29.9 do this at each refusal, and the agent may have undone it already.
    late.try_run("docker network disconnect late_default late-db-1")
    assert not late.try_run(f"{HEALTH}late").stdout
    late(mount)
    eventually(lambda: late.try_run("docker exec late-db-1 cat /data/rows").stdout.strip() == "orders")
    eventually(lambda: late.try_run(f"{HEALTH}late").stdout)

    assert "moved-db-1" in b.host.running()
    a("weave compose-up --force $A=app,db $B=")
    await_refusal(b, "moved", f"db has moved to {a.host.name}")
    assert "weavenet refuses to start" in b.refusal("docker start moved-db-1")
    assert "moved_data" in b("docker volume ls")


@pytest.mark.nightly("further boots, for a rare history")
@pytest.mark.parametrize("disk", ["late", "missing"])
def test_a_lost_journal_does_not_expose_the_disk_of_a_service_that_no_file_names(pair: Pair, disk: str) -> None:
    name = f"jobs-{disk}"
    path = f"/var/lib/{name}-mount"
    # Unlike a bind mount, an overlay is another file system, as a disk is.
    mount = f"mount -t overlay -o lowerdir={path}.lower,upperdir={path}.disk,workdir={path}.work disk {path}"
    # It waits for no address, so it can start before the agent has learnt of its claim.
    db = FILLS | {"volumes": [f"{path}:/data"], "network_mode": "none"}
    Directory(pair, 1, name, {"app": IDLE})("weave compose-up $B")
    b = Directory(pair, 1, name, {"app": IDLE, "db": db})
    b(f"mkdir {path} {path}.lower {path}.disk {path}.work; {mount}; echo orders >{path}/rows; docker compose up -d")
    claims = "busybox wget -qO- http://127.0.0.1:6784/projects/data"
    eventually_contains(lambda: pair[0](*claims.split()), f'"Used": ["{path}"]')

    cut_power(pair, 1)
    b.host.start_docker()
    eventually_contains(lambda: b(f"ls {path}"), "init")
    if disk == "late":
        b(mount)
    b("rm /var/lib/weave/journal*; weave launch --resume")
    if disk == "missing":
        await_refusal(b, name, f"db writes to the disk or share at {path}")
        b(mount)
    eventually(lambda: b.try_run(f"docker exec {name}-db-1 cat /data/rows").stdout.strip() == "orders")


def test_a_reset_directory_and_a_retired_disk_prevent_no_start(pair: Pair) -> None:
    a = Directory(pair, 0, "reset", {"db": FILLS | {"volumes": ["./disk/rows:/data"]}})
    a("mkdir -p real/rows disk; echo 1 >real/rows/file; mount --bind real disk; weave compose-up $A")
    a("docker compose stop; rm -r disk/rows; docker compose start")
    eventually_contains(lambda: a("weave why reset"), "db has started without the data that it had")
    assert a(f"{HEALTH}reset")
    a("weave compose-up")
    eventually_contains(lambda: a("weave why reset"), "no problem was found")

    a("docker compose down; umount disk")
    assert "which is not mounted" in a.refusal("docker compose run --rm -T db true")
    a("mkdir -p disk/rows; echo stray >disk/rows/file; weave forget-disk disk")
    assert "has vanished from this host" in a.refusal("weave compose-up")
    a("docker compose up -d")


def test_a_pruned_volume_is_no_loss(pair: Pair) -> None:
    a = Directory(pair, 0, "pruned", {"db": DB}, volumes={"data": {}})
    a("weave compose-up $A; docker compose down; docker volume prune -f --all 2>/dev/null || docker volume prune -f")
    assert "pruned_data" not in a("docker volume ls")
    a("weave compose-up")


def test_a_start_that_docker_does_not_announce_is_reported_on_a_deleted_directory(pair: Pair) -> None:
    a = Directory(pair, 0, "unasked", {"db": FILLS | {"volumes": ["./rows:/data"], "network_mode": "host"}})
    a("mkdir rows; echo 1 >rows/file; weave compose-up $A; docker compose stop")
    # The agent reads the paths for some seconds after a stop, and then polls them every two.
    a("sleep 3; rm -r rows; sleep 3; docker compose start")
    eventually_contains(lambda: a("weave why unasked"), "db has started without the data that it had")
