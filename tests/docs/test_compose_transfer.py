"""Moves real PostgreSQL between the tutorial's hosts with `weave compose-up --send-to`, over real SSH.

Each test begins with the database on `home1`. The server reaches that host through a forwarded port of the home router.
"""

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.docker.versions.compose_directory import IDLE, POSTGRES
from tests.docs.compose_guide import Guide, compose_guide
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.home_network import ACME, ADDRESSES, SERVER
from tests.support.applications import applications_image
from tests.support.docker_host import eventually

pytestmark = [pytest.mark.nightly("slow moves of data, with faults"), *requirements]
HOME, THIRD = "home1", "home2"
AT_HOME, ON_SERVER = "home1=db home2=web vps=", "home1= home2=web vps=db"
SEND = f"weave compose-up --send-to {ADDRESSES[SERVER]}:shop {ON_SERVER}"
SEND_BACK = f"weave compose-up --send-to 'root@{ACME}:~/shop' {AT_HOME}"
FORWARD_SSH = f"""
add chain ip home ssh {{ type nat hook prerouting priority dstnat; }}
add rule ip home ssh ip daddr {ACME} tcp dport 22 dnat to {ADDRESSES[HOME]}
insert rule ip home in ct status dnat accept
"""
DIRECTORY = "/var/lib/root/shop"
"""Where `~/shop` is stored. At boot, these hosts start Docker before they mount `/root`."""
DATABASE = {
    "image": "postgresql",
    "user": "65534",
    "command": ["sh", "-ec", POSTGRES.replace("initdb", "initdb --data-checksums --wal-segsize=1")],
    "environment": {"PGDATA": "/tmp/data"},
    "volumes": ["data:/tmp", "/anonymous", f"{DIRECTORY}/uploads:/uploads", f"{DIRECTORY}/settings:/settings"],
    "stop_signal": "SIGINT",
    "restart": "always",
}
PROJECT = {"services": {"db": DATABASE, "web": IDLE}, "volumes": {"data": {}}}
PSQL = "docker exec shop-db-1 /usr/lib/postgresql/15/bin/psql -h 127.0.0.1 -U shop -At postgres -c"
ROWS = 100_000
VOLUME = "/var/lib/docker/volumes/shop_data/_data"
STARTED = "docker inspect --format '{{.State.StartedAt}}' shop-db-1"
POLICY = "docker inspect --format '{{.HostConfig.RestartPolicy.Name}}' shop-db-1"
PAUSING_DOCKER = """cat >/usr/local/bin/docker <<'END'
#!/bin/sh
/usr/bin/docker "$@" || exit
[ "$1" != {verb} ] || {{ touch /run/paused; sleep 600; }}
END
chmod +x /usr/local/bin/docker"""
"""Holds the move after one of its commands, until the power is cut."""
Result = subprocess.CompletedProcess[str]


class Shop:
    """The project on the three hosts."""

    def __init__(self, guide: Guide) -> None:
        self.guide, self.rows = guide, ROWS

    def attempt(self, host: str, script: str) -> Result:
        command = self.guide.network.hosts[host].command("sh", "-ec", f"export HOME=/root; cd ~/shop; {script}")
        result = subprocess.run(command, input="", capture_output=True, text=True, timeout=600)
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def run(self, host: str, script: str) -> str:
        result = self.attempt(host, script)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.strip()

    def refusal(self, host: str, script: str) -> str:
        result = self.attempt(host, script)
        assert result.returncode == 1, result.stdout + result.stderr
        return result.stderr

    def wait_for(self, host: str, script: str) -> None:
        eventually(lambda: self.attempt(host, script).returncode == 0, f"{script} on {host}")

    def assert_cannot_start(self, host: str) -> None:
        self.attempt(host, "docker compose up -d")
        assert "shop-db-1" not in self.guide.network.hosts[host].running()

    def assert_runs_only_on(self, host: str) -> None:
        """Also add a row, which an outdated copy would lack the next time."""
        self.wait_for(host, f"{PSQL} 'SELECT 1'")
        assert self.run(host, f"{PSQL} 'SELECT count(DISTINCT id) FROM orders'") == str(self.rows)
        assert (
            self.run(host, "docker exec shop-db-1 sh -c 'read a </anonymous/a; read b </uploads/b; echo $a $b'")
            == "1 2"
        )
        assert self.run(host, POLICY) == "always"
        self.rows += 1
        self.run(host, f"{PSQL} 'INSERT INTO orders VALUES ({self.rows})'")
        self.assert_cannot_start(SERVER if host == HOME else HOME)

    @contextmanager
    def sending_until(self, host: str, condition: str) -> Iterator[Future[Result]]:
        with ThreadPoolExecutor(1) as pool:
            move = pool.submit(self.attempt, HOME, f"echo $$ >/run/move.pid; exec {SEND}")
            eventually(lambda: move.done() or self.attempt(host, condition).returncode == 0, condition)
            assert not move.done(), move.result().stderr
            yield move

    @contextmanager
    def during_the_copy(self) -> Iterator[Future[Result]]:
        """Slow the home's uplink down until the end of the block, and then wait for the command."""
        router = self.guide.network.router
        router("sh", "-c", "tc qdisc replace dev wan root tbf rate 4mbit burst 64k latency 100ms")
        with self.sending_until(SERVER, f"test -d {VOLUME}/data") as move:
            try:
                yield move
            finally:
                router("sh", "-c", "tc qdisc delete dev wan root")

    def cut_power(self, host: str) -> None:
        self.guide.network.router("ip", "link", "delete", f"to-{host}")
        self.guide.network.hosts[host].cut_power()
        self.guide.boot(host)
        self.wait_for(host, "weave status connections | grep established")


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guide]:
    with compose_guide(tmp_path_factory.mktemp("transfer")) as guide:
        guide.network.router("nft", "-f", "-", data=FORWARD_SSH.encode())
        image = applications_image("python3*")
        for name in (HOME, SERVER):
            guide.network.hosts[name]("docker", "import", "-", "postgresql", data=image)
        yield guide


@pytest.fixture
def shop(machines: Guide) -> Shop:
    """The server has only the user's files, and no placement."""
    machines.start_over()
    for host in machines.network.hosts.values():
        script = "mkdir /root/shop; cd /root/shop; echo same >settings; cat >compose.yaml"
        host("sh", "-ec", script, data=json.dumps(PROJECT).encode())
    shop = Shop(machines)
    shop.run(HOME, f"weave compose-up {AT_HOME}")
    shop.wait_for(HOME, f"{PSQL} 'CREATE TABLE orders AS SELECT generate_series(1, {ROWS}) AS id'")
    shop.run(HOME, "docker exec -u 0 shop-db-1 sh -c 'echo 1 >/anonymous/a; echo 2 >/uploads/b'")
    return shop


def test_postgresql_moves_to_the_server_and_back_without_force(shop: Shop) -> None:
    shop.run(THIRD, f"weave compose-up {AT_HOME}")
    assert "on home1 with --send-to vps:" in shop.refusal(THIRD, f"weave compose-up {ON_SERVER}")
    shop.run(SERVER, "echo 'printf Welcome' >~/.bashrc")
    output = shop.run(HOME, f"{SEND} 2>&1")
    assert "copying the volume shop_data" in output
    assert not re.search("--force|empty volumes|not created by", output), output
    shop.assert_runs_only_on(SERVER)
    shop.wait_for(THIRD, f"weave compose-up {ON_SERVER}")
    assert "moves no data" in shop.refusal(HOME, f"{SEND} --set-aside")

    started, former = (
        shop.run(SERVER, f"echo edited >settings; {STARTED}"),
        f"find {VOLUME} -type f | sort | xargs cat | cksum",
    )
    before = shop.run(HOME, former)
    assert "add --set-aside" in shop.refusal(SERVER, SEND_BACK)
    assert shop.run(SERVER, STARTED) == started
    shop.run(SERVER, f"{SEND_BACK} --set-aside")
    shop.assert_runs_only_on(HOME)
    assert shop.run(HOME, former.replace("shop_data", "shop_data.old-*")) == before
    assert shop.run(HOME, "cat settings settings.old-* uploads.old-*/b").split() == ["edited", "same", "2"]
    for host in ADDRESSES:
        shop.wait_for(host, f"weave compose-up {AT_HOME}")
    shop.wait_for(THIRD, "curl -sf --noproxy '*' 'http://127.0.0.1:6784/healthz?project=shop&level=warning'")


def test_a_dry_run_and_a_wrong_destination_change_nothing(shop: Shop) -> None:
    state = "ls -A . /var/lib/weave-compose; docker volume ls -q; docker ps -aq"
    before = shop.run(HOME, f"{state}; {STARTED}"), shop.run(SERVER, state)
    assert "receive the volume shop_data" in shop.run(HOME, f"{SEND} --dry-run")
    for destination, message in {
        f"{ADDRESSES[HOME]}:shop": "to itself",
        "home2:shop": "moves no data from home1 to home2",
        f"{ADDRESSES[SERVER]}:$(touch shop/x)": "cannot enter /root/$(touch shop/x)",
        f"{ADDRESSES[SERVER]}:/srv": "there is no compose.yaml",
    }.items():
        assert message in shop.refusal(HOME, f"weave compose-up --send-to '{destination}' {ON_SERVER}")
    assert (shop.run(HOME, f"{state}; {STARTED}"), shop.run(SERVER, state)) == before


def test_both_hosts_notice_a_line_that_goes_silent(shop: Shop) -> None:
    router = shop.guide.network.router
    with shop.during_the_copy() as move:
        router("ip", "link", "set", f"to-{SERVER}", "nomaster")
    shop.wait_for(SERVER, 'test -z "$(docker volume ls -q)" && test ! -e uploads')
    router("ip", "link", "set", f"to-{SERVER}", "master", "wan")
    assert "vps has not responded" in move.result().stderr
    shop.assert_runs_only_on(HOME)
    shop.run(HOME, SEND)
    shop.assert_runs_only_on(SERVER)


def test_a_signal_a_write_or_a_start_during_the_copy_cancels_the_move(shop: Shop) -> None:
    shop.run(SERVER, f"weave compose-up {AT_HOME}")
    for script, message in {
        "kill $(cat /run/move.pid)": "interrupted by SIGTERM",
        "docker compose up -d": "Nothing has moved",
        "echo later >settings": "the copy differs",
    }.items():
        with shop.during_the_copy() as move:
            shop.run(HOME, script)
        assert message in move.result().stderr
        shop.assert_runs_only_on(HOME)
        assert shop.run(SERVER, "docker volume ls -q; cat settings") == "same"


def test_a_full_target_is_refused_and_one_that_fills_up_is_cleaned(shop: Shop) -> None:
    started = shop.run(HOME, STARTED)
    shop.run(SERVER, f"docker volume create shop_data; mount -t tmpfs -o size=10m none {VOLUME}")
    try:
        assert "not enough space for the volume shop_data" in shop.refusal(HOME, SEND)
        assert shop.run(HOME, STARTED) == started
        shop.run(SERVER, f"mount -o remount,size=1g {VOLUME}")
        with shop.during_the_copy() as move:
            shop.run(SERVER, f"mount -o remount,size=20m {VOLUME}")
        assert re.search("on vps: cannot write the volume shop_data.*No space", move.result().stderr, re.DOTALL)
        assert shop.run(SERVER, f"ls -A {VOLUME}; ls -A").split() == ["compose.yaml", "settings"]
    finally:
        shop.run(SERVER, f"umount {VOLUME}")
    shop.wait_for(HOME, f"{PSQL} 'SELECT 1'")
    shop.run(HOME, SEND)
    shop.assert_runs_only_on(SERVER)


@pytest.mark.parametrize("host", [HOME, SERVER])
def test_a_power_cut_during_the_copy_leaves_the_database_on_the_source(shop: Shop, host: str) -> None:
    with shop.during_the_copy():
        shop.cut_power(host)
    shop.assert_runs_only_on(HOME)
    if host == SERVER:
        assert "would move" in shop.refusal(SERVER, f"weave compose-up {ON_SERVER}")
    shop.run(HOME, f"{SEND} --set-aside" if host == SERVER else SEND)
    shop.assert_runs_only_on(SERVER)


def test_a_source_that_loses_power_just_before_the_switch_can_keep_the_database(shop: Shop) -> None:
    shop.run(HOME, PAUSING_DOCKER.format(verb="update"))
    with shop.sending_until(HOME, "test -e /run/paused"):
        shop.cut_power(HOME)
    assert shop.run(HOME, "docker ps -q") == ""
    shop.run(HOME, "weave compose-up")
    shop.assert_runs_only_on(HOME)
    shop.run(HOME, f"{SEND} --set-aside")
    shop.assert_runs_only_on(SERVER)


def test_the_printed_command_finishes_a_move_after_both_hosts_lose_power_in_the_switch(shop: Shop) -> None:
    shop.run(SERVER, PAUSING_DOCKER.format(verb="create"))
    with shop.sending_until(SERVER, "test -e /run/paused") as move:
        shop.cut_power(SERVER)
    shop.cut_power(HOME)
    assert shop.run(HOME, "docker ps -q") == ""
    for host in (HOME, SERVER):
        shop.assert_cannot_start(host)
    assert "moves no data" in shop.refusal(SERVER, f"{SEND_BACK} --set-aside")
    assert SEND in shop.run(HOME, "weave compose-up 2>&1")
    assert "copying" not in shop.run(HOME, f"{move.result().stderr.splitlines()[-1]} 2>&1")
    shop.assert_runs_only_on(SERVER)


def test_the_manual_copy_of_the_guide_works_with_force(machines: Guide) -> None:
    machines.start_over()
    machines.follow("compose.md", "Spread a project")
    machines.follow("compose-storage.md", "", "Move a service with its data", "Copy the data manually")
    home1 = machines.shells["home1"]
    eventually(lambda: home1.run("docker compose exec -T db redis-cli get order", is_strict=False) == "teapot")
    assert machines.network.hosts[THIRD].running() == ["shop-web-1"]
