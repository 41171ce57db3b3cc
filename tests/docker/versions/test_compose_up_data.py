"""Tests that `weave compose-up` keeps services with their data, on two hosts with the newest Docker and Compose."""

import contextlib
import json
import re

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose.stored import Applied, Contents, Stored
from tests.docker.versions.compose_directory import IDLE, POSTGRES, Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docker.versions.remote_shell import install_remote_shell
from tests.laws.compose_model import ANONYMOUS, ModelHost
from tests.support.applications import applications_image
from tests.support.docker_host import eventually

PSQL = "docker exec pg-db-1 /usr/lib/postgresql/15/bin/psql -h 127.0.0.1 -U shop -At postgres -c"


def rows(directory: Directory, statement: str = "SELECT 1") -> str:
    eventually(lambda: directory.try_run(f"{PSQL} 'SELECT 1'").returncode == 0)
    return directory(f"{PSQL} '{statement}' >&2; {PSQL} 'SELECT count(*) FROM orders'")


def test_postgresql_keeps_its_rows_through_a_correction_a_move_and_a_move_back(pair: Pair) -> None:
    db = {
        "image": "applications",
        "user": "65534",
        "command": ["sh", "-ec", POSTGRES.replace("initdb", "initdb --wal-segsize=1")],
        "environment": {"PGDATA": "/tmp/data"},
        "volumes": ["data:/tmp"],
        "stop_signal": "SIGINT",
    }
    a, b = on_both(pair, "pg", {"db": db, "web": IDLE}, volumes={"data": {}})
    for directory in (a, b):
        directory.host("docker", "import", "-", "applications", data=applications_image("python3*"))
        directory("docker compose up -d")
    assert rows(a, "CREATE TABLE orders AS SELECT generate_series(1, 1000)") == "1000"

    # The second database on b is a mistake.
    a("weave compose-up $A=db $B")
    eventually(lambda: "Copy nothing" in b.refusal("weave compose-up $A=db $B"))
    assert "forced: db would use its data on" in b("weave compose-up --force $A=db $B 2>&1")
    assert (rows(a), b.host.running()) == ("1000", ["pg-web-1"])

    install_remote_shell(pair)
    for source, target, words, count in ((a, b, "$B=db $A", "1001"), (b, a, "$A=db $B", "1002")):
        rows(source, "INSERT INTO orders VALUES (0)")
        assert "would move" in target.refusal(f"weave compose-up {words}")
        source(f"weave compose-up --send-to other:/var/lib/pg --set-aside {words}")
        assert rows(target) == count
    assert re.fullmatch(r"pg_data\npg_data\.old-\d+", a("docker volume ls -q -f name=pg_"))


def test_a_directory_outside_the_project_stays_with_its_service_wherever_the_command_begins(pair: Pair) -> None:
    a, b = on_both(pair, "srv", {"db": IDLE | {"volumes": ["/srv/db:/data"]}, "web": IDLE})
    a("docker compose up -d; docker exec srv-db-1 sh -c 'echo orders >/data/rows'")
    eventually(lambda: "directory /srv/db" in b("weave compose-up --dry-run $B=db $A"))
    assert "without its data: directory /srv/db" in b.refusal("weave compose-up $B=db $A")

    before = a("ls -A . /var/lib/weave-compose; docker ps -q; docker network ls -q")
    printed = a("weave compose-up --dry-run --force $B=db $A")
    assert "This needs --force" in printed
    assert "remove the containers srv-db-1, and keep their volumes" in printed
    assert a("ls -A . /var/lib/weave-compose; docker ps -q; docker network ls -q") == before

    a("docker compose down")
    assert "repeat this command with --send-to" in a.refusal("weave compose-up $B=db $A")
    install_remote_shell(pair)
    a("weave compose-up --send-to other:/var/lib/srv $B=db $A")
    assert b("docker exec srv-db-1 cat /data/rows") == "orders"


STARTS = {
    "files": ("docker compose -f compose.yaml -f prod.yaml", "echo COMPOSE_FILE=compose.yaml:prod.yaml >>.env"),
    "variables": ("docker compose --env-file prod.env", "cat prod.env >>.env"),
    "name": ("cp prod.env .env; docker compose -p live", "echo COMPOSE_PROJECT_NAME=live >>.env"),
    "shell": ("DATA=./live PASSWORD=real docker compose", "cat prod.env >>.env"),
    "skipped": (
        "cp prod.env .env; busybox sed s/real/dev/ prod.yaml >compose.override.yaml; docker compose -f compose.yaml",
        "echo COMPOSE_FILE=compose.yaml >>.env",
    ),
}


@pytest.mark.nightly("further variants of a Compose project")
@pytest.mark.parametrize("way", STARTS)
def test_a_project_that_was_started_with_options_is_converted_only_with_them(pair: Pair, way: str) -> None:
    start, remedy = STARTS[way]
    db = IDLE | {"volumes": ["${DATA:-./dev}:/data"], "environment": ["PASSWORD=${PASSWORD:-example}"]}
    a = Directory(pair, 0, way, {"db": db})
    a.write("prod.yaml", "services: {db: {volumes: ['./live:/data'], environment: [PASSWORD=real]}}")
    a.write("prod.env", "DATA=./live\nPASSWORD=real\n")
    a(f"{start} up -d; echo orders >live/rows")
    message = a.refusal("weave compose-up $A")
    assert (remedy.split()[1] if remedy.startswith("echo") else ".env") in message
    a(f"{remedy}; weave compose-up $A")
    assert a("docker exec $(docker ps -q) sh -c 'cat /data/rows; echo $PASSWORD'") == "orders\nreal"


def test_a_placed_project_keeps_the_variables_of_a_stack_manager(pair: Pair) -> None:
    a = Directory(pair, 0, "managed", {"db": IDLE | {"environment": ["PASSWORD=${PASSWORD:-example}"]}})
    a("weave compose-up $A; echo PASSWORD=real >global.env; docker compose --env-file global.env --env-file .env up -d")
    assert "copy the variables of global.env into .env" in a.refusal("weave compose-up")
    a("cat global.env >>.env; weave compose-up")
    assert a("docker exec managed-db-1 sh -c 'echo $PASSWORD'") == "real"


def test_the_model_of_the_state_machine_treats_storage_as_docker_and_compose_do(pair: Pair) -> None:
    real = Directory(pair, 0, "shop", {"db": IDLE | {"volumes": ["/data"]}})
    model = ModelHost("a", {"db": ANONYMOUS})
    model.contents = Contents(Stored(), Applied("a", {}, {}), {}, {"renamed": {"scale": 0}})
    real.write("host.yaml", json.dumps({"services": model.contents.services}))
    foreign = set(real("docker volume ls -q").split())
    commands = (
        *("compose -f compose.yaml -f host.yaml up --detach", "compose up --detach", "compose stop db"),
        *("compose up --no-start --force-recreate db", "compose up --detach db", "stop shop-db-1", "rm shop-db-1"),
        *("compose up --no-start", "rm --volumes shop-db-1", "compose up --detach", "compose down"),
    )
    for command in commands:
        real.try_run(f"docker {command}")
        program, *args = command.split()
        if program != "compose":
            model.command(program, *args)
        elif "host.yaml" in args:
            with contextlib.suppress(Failure):
                model(("compose.yaml", "host.yaml"), *args[4:])
        else:
            model(("compose.yaml",), *args)
        states = [state == "running" for state in real("docker ps -a --format '{{.State}}'").split()]
        volumes = set(real("docker volume ls -q").split()) - foreign
        expected = [container.is_running for container in model.by_service.values()]
        assert (states, len(volumes)) == (expected, len(model.volumes)), command
