"""Tests repeated runs of `weave compose-up` with real Docker: following, releases, and runs that change nothing."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.docker.versions.compose_directory import IDLE, OLD_WEAVE, Directory, install_previous, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import eventually
from tests.support.releases import PREVIOUS

VARIANT = pytest.mark.nightly("further variants of a Compose project")
COMPLETED = {"condition": "service_completed_successfully"}
UNCHANGED = "is unchanged on this host"


def release(number: int) -> dict:
    """Return the services of a release, in which `app` needs `migrate`."""
    app = IDLE | {"labels": {"release": str(number)}, "depends_on": {"migrate": COMPLETED}}
    return {"app": app, "migrate": {"image": IMAGE, "command": ["sh", "-c", f"echo schema{number}"]}}


def test_a_placement_is_typed_once_and_a_release_waits_for_its_own_migration(pair: Pair) -> None:
    a, b = on_both(pair, "once", release(1))
    assert b("weave compose-up $A=app $B=migrate").endswith("\n  weave compose-up")
    assert "note: following the placement" in a("weave compose-up 2>&1")
    assert a("weave compose-up").endswith(f"once {UNCHANGED}.")

    a, b = on_both(pair, "once", release(2))
    assert "completed with another version of the Compose file" in a.refusal("weave compose-up --timeout 0")
    running = "docker inspect -f {{.Config.Labels.release}} once-app-1"
    assert a(running) == "1"
    assert UNCHANGED not in b("weave compose-up") + a("weave compose-up")
    assert (a(running), b("docker logs once-migrate-1")) == ("2", "schema2")


@VARIANT
def test_a_run_is_called_unchanged_only_if_it_is(pair: Pair) -> None:
    a = Directory(pair, 0, "same", {"web": IDLE | {"env_file": "web.env"}})
    assert UNCHANGED not in a("echo WORD=one >web.env; weave compose-up $A")
    for command in ("weave compose-up --dry-run", "weave compose-up $A"):
        assert a(f"{command} 2>&1") == f"{a.host.name} (this host): web\nsame {UNCHANGED}."
    for change in ("echo WORD=two >web.env", "docker compose stop"):
        assert "start or update web" in a(f"{change}; weave compose-up --dry-run")
        assert UNCHANGED not in a("weave compose-up")
        assert a("docker exec same-web-1 sh -c 'echo $WORD'") == "two"


@VARIANT
def test_every_other_change_is_applied_after_an_unchanged_run(pair: Pair) -> None:
    web = IDLE | {"image": "drift:1", "environment": {"WORD": "${WORD:-}"}}
    a = Directory(pair, 0, "drift", {"web": web, "sidecar": IDLE | {"network_mode": "service:web"}})
    a(f"docker tag {IMAGE} drift:1; weave compose-up $A")
    for change in (
        "docker commit drift-web-1 drift:1",
        "docker rm -f drift-sidecar-1",
        "echo WORD=new >>.env",
        "echo 'services: {sidecar: {scale: 2}}' >compose.override.yaml",
        "rm compose.override.yml",
    ):
        assert UNCHANGED not in a(f"{change}; weave compose-up --dry-run; weave compose-up"), change
        assert a("weave compose-up --dry-run; weave compose-up").count(UNCHANGED) == 2, change
    assert UNCHANGED not in a("WORD=shell weave compose-up")
    assert a("stat -c %a /var/lib/weave-compose/drift.started") == "600"
    assert "drift" not in a("weave compose-up --undo >&2; ls /var/lib/weave-compose")

    a = Directory(pair, 0, "job", release(1))
    a("weave compose-up $A; rm /var/lib/weave-compose/job.started")
    assert a("weave compose-up --dry-run").endswith("except that migrate would run again.")
    assert a("weave compose-up").endswith("except that migrate ran again.")


@VARIANT
def test_hosts_that_each_wait_for_a_job_of_the_other_name_the_order_and_notice_a_new_tag(pair: Pair) -> None:
    job = {"image": "both:${TAG}", "command": ["sh", "-c", "true"]}
    services = {f"job{n}": job for n in (1, 2)}
    services |= {f"app{n}": IDLE | {"image": "both:${TAG}", "depends_on": {f"job{n}": COMPLETED}} for n in (1, 2)}
    a, b = on_both(pair, "both", services | {"web": IDLE | {"image": "both:${TAG}"}})
    for directory in (a, b):
        directory(f"docker tag {IMAGE} both:1; docker tag {IMAGE} both:2; echo TAG=1 >.env")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda directory: directory("weave compose-up $A=job1,app2,web $B=job2,app1,web"), (a, b)))

    upgrade = "busybox sed -i s/TAG=1/TAG=2/ .env; weave compose-up"
    refusal = a.refusal(f"{upgrade} --timeout 0")
    assert "completed with another tag of its image" in refusal
    assert f"in the order {a.host.name}, {b.host.name}, {a.host.name}" in refusal

    def differing() -> list[str]:
        return [it["Service"] for it in json.loads(b("weave ls --projects --json")) if it["HostsByImage"]]

    eventually(lambda: differing() == ["web"])
    b(upgrade)
    a("weave compose-up")
    assert [directory("docker ps --format {{.Image}} | sort -u") for directory in (a, b)] == ["both:2", "both:2"]
    eventually(lambda: not differing())


@VARIANT
def test_a_job_that_the_previous_release_has_started_counts_only_for_its_file(pair: Pair) -> None:
    a, b = on_both(pair, "older", release(1))
    install_previous(b.host, PREVIOUS)
    b(f"{OLD_WEAVE} compose-up $A=app $B=migrate")
    a("weave compose-up $A=app $B=migrate")
    eventually(lambda: a("busybox wget -qO- http://127.0.0.1:6784/projects/data").count('"File": "compose.yaml"') >= 2)
    a, b = on_both(pair, "older", release(2))
    assert "another version" in a.refusal("weave compose-up --timeout 0")
    b(f"{OLD_WEAVE} compose-up")
    a("weave compose-up")


@VARIANT
def test_a_network_that_compose_would_reject_is_refused_before_any_change(pair: Pair) -> None:
    services = {"traefik": IDLE | {"networks": ["entry"]}}
    a = Directory(pair, 0, "edge", services, networks={"entry": {"name": "entry"}})
    a("docker network create --driver weavenet --ipam-driver null entry")
    assert "'external: true'" in a.refusal("weave compose-up $A")
    assert a("ls -A") == "compose.yaml"
    Directory(pair, 0, "edge", services, networks={"entry": {"name": "entry", "external": True}})("weave compose-up $A")


@VARIANT
@pytest.mark.parametrize("directory", ["/var/lib/weave-compose", "/var/lib/disks"])
def test_a_full_and_a_read_only_disk_are_named(pair: Pair, directory: str) -> None:
    a = Directory(pair, 0, "disks", {"web": IDLE})
    a(f"cp compose.yaml /tmp; mount -t tmpfs -o size=64k none {directory}; cp /tmp/compose.yaml /var/lib/disks")
    try:
        a.try_run(f"cat /dev/zero >{directory}/filler")
        assert f"the file system at {directory} is full" in a.refusal("weave compose-up $A")
        refusal = a.refusal(f"rm {directory}/filler; mount -o remount,ro {directory}; weave compose-up $A")
        assert (f"the file system at {directory} is read-only" in refusal, "sudo" in refusal) == (True, False)
    finally:
        a.host("umount", directory)
