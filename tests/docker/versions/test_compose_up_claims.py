"""Tests that the network remembers where data was last used, with real agents and the newest Docker and Compose."""

import json

import pytest

from tests.docker.versions.compose_directory import IDLE, OLD_WEAVE, Directory, install_previous, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.remote_shell import install_remote_shell
from tests.support.docker_host import eventually
from tests.support.releases import PREVIOUS, PREVIOUS_VERSION
from tests.support.waiting import eventually_contains

DB = {"db": IDLE | {"volumes": ["data:/data"]}}
API = "busybox wget -qO- http://127.0.0.1:6784"
ON_A_TERMINAL = "python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' </dev/null"
RUNS = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"


def await_claims(directory: Directory, project: str, *expected: tuple[Directory, list[str]]) -> None:
    """Wait until a host knows exactly these claims in force: each host, with the storage that it has used."""

    def claims() -> list[tuple[str, list[str]]]:
        items = json.loads(directory(f"{API}/projects/data"))["Claims"]
        return [(it["Host"], sorted(it["Used"])) for it in items if it["Project"] == project and it["InForce"]]

    eventually(lambda: claims() == [(holder.host.name, used) for holder, used in expected])


def relaunch(directory: Directory, weave: str, version: str = "") -> None:
    directory(f"weave stop; {weave} launch --resume")
    eventually_contains(lambda: directory("weave status connections"), "established")
    assert version in directory(f"{API}/version")


def test_compose_up_starts_a_database_empty_only_after_its_volume_was_deleted_on_purpose(pair: Pair) -> None:
    a, b = on_both(pair, "kept", DB, volumes={"data": {}})
    a("weave compose-up $A; docker compose down --volumes; weave compose-up; docker compose down")
    await_claims(b, "kept", (a, ["kept_data"]))
    assert "kept_data" in b(f"{ON_A_TERMINAL} weave ls --projects kept")
    assert "kept" not in b("weave ls --projects")
    message = b.refusal("weave compose-up $A= $B")
    assert f"The data of db was last used on {a.host.name}, in kept_data." in message
    assert "--force" not in b("weave compose-up --dry-run $A= $B").splitlines()[-1]

    a("weave stop; docker volume rm kept_data")
    relaunch(a, "weave")
    assert "has vanished from this host: kept_data" in a.refusal("weave compose-up")
    a("docker compose up -d")
    eventually_contains(lambda: b("weave why kept"), "has started without the data that it had in kept_data")
    assert not b.try_run(f"{API}/healthz?project=kept'&'level=warning").stdout
    a("weave compose-up")
    eventually_contains(lambda: b("weave why kept"), "no problem was found")

    a("docker compose down; rm /var/lib/weave-compose/kept.*")
    await_claims(b, "kept")
    b("weave compose-up $B")


def test_a_project_of_the_previous_release_is_protected_and_moves_between_versions(pair: Pair) -> None:
    a, b = on_both(pair, "older", DB, volumes={"data": {}})
    install_remote_shell(pair)
    install_previous(a.host, PREVIOUS)
    relaunch(a, OLD_WEAVE, PREVIOUS_VERSION)
    a(f"{OLD_WEAVE} compose-up $A; docker exec older-db-1 sh -c 'echo row >/data/file'")
    await_claims(b, "older", (a, ["older_data"]))
    before = a(RUNS)
    relaunch(a, "weave")
    await_claims(b, "older", (a, ["older_data"]))
    relaunch(a, OLD_WEAVE, PREVIOUS_VERSION)
    a(f"{OLD_WEAVE} compose-up")
    assert a(RUNS) == before

    a(f"{OLD_WEAVE} compose-up --send-to other:/var/lib/older $A= $B")
    await_claims(b, "older", (b, ["older_data"]))
    b(f"""printf '#!/bin/sh\\nexec /usr/local/bin/ssh "{OLD_WEAVE} compose-up --receive"' >ssh; chmod +x ssh""")
    b("PATH=$PWD:$PATH weave compose-up --send-to other:/var/lib/older --set-aside $A $B=")
    relaunch(a, "weave")
    await_claims(b, "older", (a, ["older_data"]))
    assert a("weave compose-up >&2; docker exec older-db-1 cat /data/file") == "row"


@pytest.mark.nightly("further kinds of storage")
def test_only_a_directory_that_had_files_can_be_lost(pair: Pair) -> None:
    command = "touch /pid/file; trap 'rm /pid/file; exit' TERM; while sleep 0.1; do :; done"
    mounts = ["./data:/data", "./empty:/empty", "./pid:/pid"]
    db = IDLE | {"volumes": mounts, "command": ["sh", "-c", command], "stop_signal": "SIGTERM"}
    a = Directory(pair, 0, "paths", {"db": db})
    a("weave compose-up $A; echo orders >data/rows")
    await_claims(a, "paths", (a, ["/var/lib/paths/data", "/var/lib/paths/pid"]))
    a("docker compose down; weave compose-up; docker compose down; mv data unmounted")
    assert "has vanished from this host: /var/lib/paths/data\n" in a.refusal("weave compose-up")
    a("mv unmounted data; weave compose-up")


@pytest.mark.nightly("further kinds of storage")
def test_an_anonymous_volume_is_claimed_until_it_is_deleted(pair: Pair) -> None:
    a, b = on_both(pair, "nameless", {"db": IDLE | {"volumes": ["/data"]}})
    a("weave compose-up $A; docker compose down")
    await_claims(b, "nameless", (a, ["anonymous:/data"]))
    b.refusal("weave compose-up $B")
    a("weave compose-up; docker compose down --volumes")
    await_claims(b, "nameless")
    b("weave compose-up $B")
