"""Tests `weave compose-up` on two hosts with the newest Docker and Compose."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from tests.docker.versions.compose_directory import IDLE, POSTGRES, Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair, address_of, reboot
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.applications import applications_image
from tests.support.busybox import IMAGE
from tests.support.docker_host import eventually

FILES = Path(__file__).with_name("compose")

POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed, namespace: solo}
spec: {podSelector: {}}
"""


def test_postgresql_keeps_its_rows_behind_an_nginx_that_resolves_once(pair: Pair) -> None:
    services = yaml.safe_load((FILES / "shop.yaml").read_text())["services"]
    services["db"] |= {"command": ["sh", "-ec", POSTGRES], "volumes": ["/tmp"], "stop_signal": "SIGINT"}
    services["front"]["depends_on"] = {"web": {"condition": "service_healthy"}}
    services["admin"] = IDLE
    a, b = on_both(pair, "shop", services)
    for directory in (a, b):
        directory.host("docker", "import", "-", "applications", data=applications_image())
        directory.write("shop.py", (FILES / "shop.py").read_text())
        directory.write("nginx.conf", (FILES / "nginx.conf").read_text().replace("//$backend", "//web"))
    psql = "docker exec shop-db-1 /usr/lib/postgresql/15/bin/psql -h db -U shop -At postgres -c"
    a(f"docker compose up -d --wait db; {psql} 'CREATE TABLE orders AS SELECT generate_series(1, 42)'")

    volume = a("docker inspect -f '{{range .Mounts}}{{.Name}}{{end}}' shop-db-1")
    refusal = a.refusal("weave compose-up $A=front $B")
    assert f"without its data: anonymous volume {volume}" in refusal
    assert "repeat this command with --send-to" in refusal
    with ThreadPoolExecutor() as pool:
        # Each host waits for the other.
        list(pool.map(lambda directory: directory("weave compose-up $A=db,front $B"), (a, b)))
    assert a(f"{psql} 'SELECT count(*) FROM orders'") == "42"

    def is_served() -> bool:
        return a.host.succeeds("timeout", "5", "busybox", "wget", "-qO-", "http://127.0.0.1:8080/")

    eventually(is_served)
    address = address_of(b.host, "shop-web-1", "shop_default")
    reboot(pair, 1)
    eventually(is_served)
    b("docker compose down -t 0; docker compose up -d admin; docker compose up -d")
    assert address_of(b.host, "shop-web-1", "shop_default") == address
    assert b.host.running() == ["shop-admin-1", "shop-web-1"]


@pytest.mark.nightly("further variants of a Compose project")
def test_services_wait_for_a_job_on_another_host_unless_they_run_unchanged(pair: Pair) -> None:
    completed = {"condition": "service_completed_successfully"}
    job = {"image": IMAGE, "command": ["sh", "-c", "echo run"]}
    web = IDLE | {"depends_on": {"migrate": completed, "assets": completed}, "env_file": "web.env"}
    a, b = on_both(pair, "jobs", {"migrate": job, "assets": job, "cache": IDLE, "web": web})
    for directory in (a, b):
        directory.write("web.env", "WORD='a$b'\n")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(b, "weave compose-up $A=migrate $B 2>log")
        eventually(lambda: f"waiting for migrate on {a.host.name}" in b.try_run("cat log").stdout or waiting.done())
        eventually(lambda: b.host.running() == ["jobs-cache-1"])
        a("weave compose-up $A=migrate $B")
        waiting.result()
    assert b("docker logs jobs-assets-1") == "run"
    assert "migrate:" in b("docker inspect -f '{{.Config.Labels}}' jobs-web-1")

    a("docker compose down")
    eventually(lambda: "jobs-migrate-1" not in b("weave ls --projects --json"))
    b("echo WORD=new >web.env; weave compose-up --timeout 0")

    # The host remembers that the job has completed for as long as it has the placement.
    a("rm /var/lib/weave-compose/jobs.yaml")
    eventually(lambda: not any(it["CompletedOn"] for it in json.loads(b("weave ls --projects --json"))))
    b("weave compose-up --timeout 0")
    assert "web not started" in b.refusal("echo WORD=other >web.env; weave compose-up --timeout 0")


@pytest.mark.nightly("a release before the previous one")
def test_a_project_of_0_9_0_is_taken_over_without_root_and_no_habit_starts_a_second_database(pair: Pair) -> None:
    a, b = on_both(pair, "old", {"db": IDLE | {"volumes": ["/data"]}, "web": IDLE | {"links": ["db:store"]}})
    for directory, other in ((a, "web"), (b, "db")):
        directory(f"""docker compose config | weave compose-override >weave.yaml
            echo 'services: {{{other}: {{scale: 0}}}}' >local.yaml
            echo COMPOSE_FILE=compose.yaml:weave.yaml >>.env
            echo COMPOSE_FILE=compose.yaml:weave.yaml:local.yaml >>.env
            docker compose up -d""")
    a("docker exec old-db-1 sh -c 'echo orders >/data/file'; weave compose-up $A=db $B")
    user = "HOME=$PWD setpriv --reuid=1000 --regid=1000 --groups=$(stat -c %g /run/docker.sock)"
    # A colleague owns .env, which the user may write.
    b(f"chown -R 1000:1000 .; chown 1001 .env; chmod 660 .env; {user} weave compose-up $A=db $B")
    assert b("stat -c %u:%g:%a .env; echo .env*") == "1001:1000:660\n.env"
    assert a("docker exec old-db-1 cat /data/file") == "orders"
    eventually(lambda: b.host.succeeds("docker", "exec", "old-web-1", "ping", "-c1", "-W1", "store"))

    assert "spans hosts" in b.refusal("docker compose --env-file /dev/null up -d")
    b.try_run("mkdir sub; cd sub; docker compose up -d")
    b("docker compose up -d db; cd sub; weave compose-up")
    assert "other hosts run db" in b.refusal("weave compose-up --undo")
    b("weave compose-up --undo --force")
    assert b.host.running() == ["old-web-1"]


def test_a_conversion_survives_errors_and_a_kill_and_is_undone_without_the_agent(pair: Pair) -> None:
    db = IDLE | {"volumes": ["/data"], "networks": {"default": {"aliases": ["store"]}}}
    a = Directory(pair, 0, "solo", {"db": db, "sidecar": IDLE | {"network_mode": "service:db"}})
    a("printf WORD=secret >.env; docker compose up -d; docker exec solo-db-1 sh -c 'echo orders >/data/file'")
    a(f"docker run -d --name stranger --net solo_default {IMAGE} sleep 100000")
    assert "stranger" in a.refusal("weave compose-up $A")
    a.write("compose.override.yaml", "services: {new: {image: '127.0.0.1:1/missing'}}")
    assert "cannot pull" in a.refusal("docker network disconnect solo_default stranger; weave compose-up $A")
    assert len(a.host.running()) == 3

    a.write("compose.override.yaml", "services: {new: {build: .}}")
    a.write("Dockerfile", f'FROM {IMAGE}\nCMD ["sleep", "0"]\n')
    a.write("docker", '#!/bin/sh\n/usr/bin/docker "$@" || exit\n[ "$*" != "network rm solo_default" ] || kill -9 $PPID')
    a.refusal("chmod +x docker; PATH=$PWD:$PATH weave compose-up $A")
    assert "has not finished" in a.refusal("docker compose up -d")
    check = """docker exec solo-sidecar-1 ping -c1 store >&2; docker exec solo-db-1 cat /data/file
        docker network inspect -f '{{.Driver}}' solo_default"""
    assert a(f"weave compose-up >&2; {check}") == "orders\nweavenet"
    a.write("policy.yaml", POLICY)
    assert "would open: solo/closed" in a.refusal("weave policy apply policy.yaml; weave compose-up --undo")
    assert "would open: solo/closed" in a.refusal("weave stop >&2; weave compose-up --undo")
    a("weave launch --resume; weave policy rm solo/closed")
    try:
        assert a(f"weave stop >&2; weave compose-up --undo >&2; {check}") == "orders\nbridge"
    finally:
        a("weave launch --resume")
    assert a("cat .env; test ! -e weave.yaml; docker compose config -q") == "WORD=secret"


def test_ports_that_the_daemon_keeps_local_are_not_opened(pair: Pair) -> None:
    a = Directory(pair, 0, "local", {"web": IDLE | {"ports": ["8081:80"]}})
    a(f"docker run --rm --net=weave {IMAGE} sleep 0")
    a.host.stop_docker()
    a.host.dockerd_options = ("--default-network-opt=bridge=com.docker.network.bridge.host_binding_ipv4=127.0.0.1",)
    a.host.start_docker()
    a(f"docker run -d --name=other --net=docker_gwbridge {IMAGE} sleep 1000")
    assert "would open them" in a.refusal("weave compose-up $A")
    a("docker rm -f other; weave compose-up $A")
    assert a("docker port local-web-1") == "80/tcp -> 127.0.0.1:8081"
    assert "enable_icc:false" in a("docker network inspect -f '{{.Options}}' docker_gwbridge")
