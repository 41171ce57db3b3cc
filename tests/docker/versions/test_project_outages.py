"""Causes ten ordinary outages of a placed project, and checks that `weave why` names each, or a command that shows it.

PostgreSQL runs at home, and the web server on the server. A visitor's request decides whether the project works.
"""

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.docker.versions.compose_directory import Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.docker_pair import ADDRESSES, Pair, reboot
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.support.applications import applications_image
from tests.support.busybox import IMAGE
from tests.support.docker_host import eventually
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually_contains

pytestmark = [pytest.mark.nightly("further variants of a Compose project"), requirements]
DATABASE = """PATH=/usr/lib/postgresql/15/bin:$$PATH
if [ ! -d $$PGDATA ]; then
    echo right >/tmp/password
    initdb --no-sync -A password --pwfile /tmp/password -U shop
    echo host all all all password >>$$PGDATA/pg_hba.conf
fi
exec postgres -c listen_addresses='*' -c fsync=off -k /tmp"""
WEB_SERVER = """mkdir -p /tmp/cgi-bin
cat >/tmp/cgi-bin/index.cgi <<END
#!/bin/sh
printf 'Content-Type: text/plain\\n\\n'
/usr/lib/postgresql/15/bin/psql -h db -U shop -Atc "select 'orders'" postgres 2>/proc/1/fd/2
END
chmod +x /tmp/cgi-bin/index.cgi
exec busybox httpd -f -p 80 -h /tmp"""
SERVICES = {
    "db": {
        "image": "applications",
        "user": "nobody",
        "command": ["sh", "-ec", DATABASE],
        "environment": ["PGDATA=/tmp/postgres"],
        "volumes": ["data:/tmp"],
        "expose": [5432],
        "stop_signal": "SIGINT",
    },
    "web": {
        "image": "applications",
        "command": ["sh", "-ec", WEB_SERVER],
        "environment": ["PGPASSWORD=${PASSWORD}", "PGCONNECT_TIMEOUT=20"],
        "networks": ["default", "front"],
        "ports": ["80:80"],
        "depends_on": ["db"],
        "stop_signal": "SIGKILL",
    },
}
MISTYPED_POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "database", "namespace": "shop"},
    "spec": {
        "podSelector": {"matchLabels": {"com.docker.compose.service": "db"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"com.docker.compose.service": "wbe"}}}]}],
    },
}
FIREWALL = "table inet own { chain forward { type filter hook forward priority 0; policy drop; }; }"
SILENCE = """table inet own {
    chain prerouting { type filter hook prerouting priority -400; tcp sport 8080 accept; iifname eth0 drop; }
}"""
"""Spares only the visitor, who also uses the home's link."""
HEALTH_URL = "http://127.0.0.1:6784/healthz?project=shop"
NOTHING = "no problem was found"


class Shop:
    def __init__(self, pair: Pair) -> None:
        self.home, self.server = on_both(pair, "shop", SERVICES, volumes={"data": {}}, networks={"front": {}})

    def works(self) -> bool:
        visit = self.home.try_run(f"timeout 10 busybox wget -qO- http://{ADDRESSES[1]}:8080/cgi-bin/index.cgi")
        return visit.stdout.strip() == "orders"

    def is_healthy(self, level: str = "error") -> bool:
        return self.server.host.succeeds("busybox", "wget", "-qO-", f"{HEALTH_URL}&level={level}")

    def explained(self, cause: str) -> str:
        """Wait until the visitor notices an outage and the headline has a text; return the whole explanation."""
        eventually(lambda: not self.works(), "the outage")
        eventually_contains(lambda: self.server("weave why shop").splitlines()[0], cause, timeout_s=SLOW_TIMEOUT_S)
        return self.server("weave why shop")


@pytest.fixture(scope="module")
def placed(launched: Pair) -> Shop:
    shop, image = Shop(launched), applications_image("python3*", "nginx", "redis*")
    for directory in (shop.home, shop.server):
        directory.host("docker", "import", "-", "applications", data=image)
        directory("echo PASSWORD=right >.env; weave compose-up $A $B=web")
    shop.server("weave service export site 8080 --network shop_front --to web:80")
    return shop


@pytest.fixture
def shop(placed: Shop) -> Shop:
    eventually(placed.works, "a successful visit")
    eventually_contains(lambda: placed.server("weave why shop"), NOTHING, timeout_s=SLOW_TIMEOUT_S)
    return placed


@contextmanager
def fault(directory: Directory, script: str, repair: str) -> Iterator[None]:
    try:
        directory(script)
        yield
    finally:
        directory(repair)


def follow_advice(directory: Directory, explanation: str, beginning: str) -> str:
    """Run the first quoted command with a beginning, and return all its output."""
    command = re.search(f"'({beginning}[^']*)'", explanation)
    assert command, explanation
    return directory.try_run(f"{command[1]} 2>&1").stdout


def test_a_paused_database(shop: Shop) -> None:
    with fault(shop.home, "docker pause shop-db-1", "docker unpause shop-db-1"):
        shop.explained(f"is down: shop-db-1 on {shop.home.host.name} is paused")
        assert not shop.is_healthy()


def test_the_homes_line_is_down(shop: Shop) -> None:
    with fault(shop.home, f"nft '{SILENCE}'", "nft delete table inet own"):
        shop.explained(f"is down: {shop.home.host.name}, the host of db, is unreachable")
        assert not shop.is_healthy()


def test_data_of_another_major_version(shop: Shop) -> None:
    def restart_with(version: int, policy: str) -> str:
        return f"""docker stop shop-db-1; docker update --restart={policy} shop-db-1
            echo {version} >/var/lib/docker/volumes/shop_data/_data/postgres/PG_VERSION; docker start shop-db-1"""

    with fault(shop.home, restart_with(14, "unless-stopped"), restart_with(15, "no")):
        explanation = shop.explained("exits with status 1 soon after each restart")
        assert "database files are incompatible" in follow_advice(shop.home, explanation, "docker logs")


def test_a_port_that_is_taken(shop: Shop) -> None:
    script = f"docker stop shop-web-1; docker run -d --name other -p 80:80 {IMAGE} sleep 9999; ! docker compose up -d"
    with fault(shop.server, script, "docker rm -f other shop-web-1; weave compose-up"):
        explanation = shop.explained("has failed to start, because a port that it publishes is already in use")
        error = "port is already allocated"
        assert error in follow_advice(shop.server, explanation, "docker inspect")
        assert error not in shop.home("weave why shop; weave report")


def test_a_power_cut_without_a_restart_policy(shop: Shop, launched: Pair) -> None:
    reboot(launched, 0)
    try:
        assert "'restart: unless-stopped'" in shop.explained("has exited with status 255, as after a power cut")
    finally:
        shop.home("docker start shop-db-1")


def test_weave_stop_on_the_databases_host(shop: Shop) -> None:
    with fault(shop.home, "weave stop", "weave launch --resume"):
        explanation = shop.explained("the host of db, is unreachable")
        assert not shop.is_healthy()
        assert "not running" in follow_advice(shop.home, explanation, "weave doctor")


def test_a_web_server_that_is_disconnected_from_a_network(shop: Shop) -> None:
    command = "docker network {} shop_default shop-web-1"
    with fault(shop.server, command.format("disconnect"), command.format("connect")):
        shop.explained("connections from web to db fail: they share no network")


def test_a_mistyped_policy(shop: Shop) -> None:
    shop.server.write("policy.json", json.dumps(MISTYPED_POLICY))
    with fault(shop.server, "weave policy apply policy.json", "weave policy rm shop/database"):
        explanation = shop.explained("network policies deny all ports of shop-db-1")
        assert "shop/database selects" in follow_advice(shop.server, explanation, "weave why")


def test_a_firewall_on_the_server(shop: Shop) -> None:
    with fault(shop.server, f"nft '{FIREWALL}'", "nft delete table inet own"):
        assert "inet own" in follow_advice(shop.server, shop.explained(NOTHING), "weave doctor")


def test_another_password_on_one_host(shop: Shop) -> None:
    command = "echo PASSWORD={} >.env; weave compose-up"
    with fault(shop.server, command.format("wrong"), command.format("right")):
        eventually(
            lambda: (
                "password authentication failed"
                in follow_advice(shop.server, shop.explained(NOTHING), "docker compose logs")
            )
        )


def test_an_agents_restart_is_no_outage(shop: Shop) -> None:
    shop.home("weave stop")
    samples = [shop.is_healthy(), shop.works()]
    with ThreadPoolExecutor(1) as pool:
        launch = pool.submit(shop.home, "weave launch --resume")
        while not launch.done():
            samples.append(shop.is_healthy())
        launch.result()
    assert all(samples)
