"""Runs the commands of `reverse-proxy.md` with real Traefik, nginx and Prometheus, and disturbs the hosts."""

import json
import os
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.docs import proxy_images
from tests.docs.example_runner import DOCS, run_example
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import FENCE, examples
from tests.docs.machines import Machines, Shell
from tests.support.busybox import busybox_image
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
SHOP = """hostname >/www/host; echo 'orders 1' >/www/metrics
trap 'sleep 6; exit' TERM; httpd -f -p 80 -h /www & wait"""
"""A web server that keeps serving for a while after its stop signal."""
RUN_SHOP = (
    "docker run -d --net=weave --name {0} --hostname {0} --health-cmd 'wget -qO- localhost' --health-interval 1s "
    "-l 'traefik.http.routers.{1}.rule=Host(`{1}`)' -l traefik.http.services.{1}.loadbalancer.server.port=80 nginx"
)
GET = "curl -s -m 10 -H 'Host: {}' http://localhost/host"
KILL_AGENT = "read pid _ </run/weave/weave.pid; kill -9 $pid"
SOCKET_PIDS = (
    "for pid in $(ls /run/weave | sed -n 's/discovery-//p' | cut -d. -f1); do ps -o pid= $pid || :; done | xargs"
)
"""Prints the running processes of this host's discovery socket."""
LAUNCH = "weave launch --share-labels traefik."
PAGE = DOCS / "how-to" / "reverse-proxy.md"
RECIPES = Path(__file__).parent / "recipes" / "traefik.md"
SECTIONS = (
    (PAGE, "Share the labels"),
    (RECIPES, "Publish containers without Compose"),
    (PAGE, "Scrape containers with Prometheus"),
    (RECIPES, "Start Prometheus"),
)
"""The sections that are run, in order. `test_compose.py` runs the one on Compose projects."""
NGINX_CONFIG = """daemon off; master_process off; user root; pid /dev/shm/pid; error_log stderr; events {}
http { access_log off; client_body_temp_path /dev/shm; proxy_temp_path /dev/shm; fastcgi_temp_path /dev/shm;
uwsgi_temp_path /dev/shm; scgi_temp_path /dev/shm; SERVER }"""


class Hosts(NamedTuple):
    machines: Machines
    one: Shell
    two: Shell


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Two hosts on which the commands of the page have run. Docker has created the socket's directory first."""
    programs = proxy_images.programs()
    machines = Machines(tmp_path_factory.mktemp("machines"), f"wnr{os.getpid()}")
    with ExitStack() as stack:
        stack.callback(machines.end)
        machines.start()
        shells = {host: stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2")}
        for host in shells:
            machines.need_docker(host)
            machines.add_image(host, "nginx", busybox_image(), "EXPOSE 80", f"CMD {json.dumps(['sh', '-c', SHOP])}")
        proxy_images.add_traefik(machines, "host1", programs)
        proxy_images.add_prometheus(machines, "host1", programs)
        shells["host1"].run("docker run -d --name early -v /run/weave-discovery:/discovery:ro alpine sleep 3600")
        shells["host1"].run("weave launch")
        shells["host2"].run("weave launch host1")
        for page, section in SECTIONS:
            blocks = [block for block in examples(page.read_text("utf-8"), "vps") if block.section == section]
            assert blocks, f"{page.name} lacks the section {section}"
            for block in blocks:
                run_example(block, {"vps": shells["host1"], "home2": shells["host2"]}, page)
        yield Hosts(machines, *shells.values())


def wait_for_replicas(hosts: Hosts, route: str, *names: str) -> None:
    """Wait until Traefik sends the requests of a route to exactly these containers."""
    command = f"for _ in 1 2 3 4 5 6; do {GET.format(route)} -m 1 || echo failed; done"
    eventually(lambda: set(hosts.one.run(command).split()) == set(names), f"{names}", timeout_s=SLOW_TIMEOUT_S)


@contextmanager
def no_failed_request(hosts: Hosts, *routes: str) -> Iterator[None]:
    """Send requests without a pause while the body runs."""
    requests = "; ".join(f"{GET.format(route)} -o /dev/null -w '{route} %{{http_code}}\\n' || :" for route in routes)
    hosts.one.run(f"touch load; while [ -e load ]; do {requests}; sleep 0.02; done >codes & load=$!")
    try:
        yield
    finally:
        codes = hosts.one.run("rm load; wait $load; cat codes")
    assert set(codes.splitlines()) == {f"{route} 200" for route in routes}, Counter(codes.splitlines())


def test_no_request_fails_while_a_replica_is_replaced(hosts: Hosts) -> None:
    hosts.one.run(RUN_SHOP.format("blue", "replaced"))
    hosts.two.run(RUN_SHOP.format("old", "replaced"))
    wait_for_replicas(hosts, "replaced", "blue", "old")
    with no_failed_request(hosts, "replaced"):
        hosts.two.run(f"docker stop old; docker rm old; {RUN_SHOP.format('new', 'replaced')}")
        wait_for_replicas(hosts, "replaced", "blue", "new")
    hosts.one.run("docker rm -f blue")
    hosts.two.run("docker rm -f new")


def test_no_request_fails_while_an_agent_is_killed_or_upgraded(hosts: Hosts) -> None:
    for shell, name in ((hosts.one, "near"), (hosts.two, "far")):
        shell.run(RUN_SHOP.format(name, name))
        wait_for_replicas(hosts, name, name)
    with no_failed_request(hosts, "near", "far"):
        before = hosts.one.run(SOCKET_PIDS)
        # With another log level, the new agent replaces the socket's process, as another version would.
        hosts.one.run(f"{KILL_AGENT}; sleep 3; {LAUNCH} --log-level warning; settled")
        eventually(lambda: before not in hosts.one.run(SOCKET_PIDS).split())
        hosts.two.run(f"{KILL_AGENT}; sleep 8; {LAUNCH} host1; settled")
        for shell in (hosts.one, hosts.two):
            shell.run("weave upgrade --force")
        hosts.one.run(f"kill -9 $({SOCKET_PIDS})")
        hosts.two.run(RUN_SHOP.format("later", "later"))
        wait_for_replicas(hosts, "later", "later")
    hosts.one.run("docker rm -f near")
    hosts.two.run("docker rm -f far later")


def test_nginx_follows_a_container_to_another_host_and_address(hosts: Hosts) -> None:
    (server,) = (text for _, language, text in FENCE.findall(PAGE.read_text()) if language == "nginx")
    proxy_images.add_nginx(hosts.machines, "host1", "real-nginx")
    hosts.one.run(f"cat >nginx.conf <<'END'\n{NGINX_CONFIG.replace('SERVER', server)}\nEND")
    mounts = "-v $PWD/nginx.conf:/nginx.conf:ro -v /etc/passwd:/etc/passwd:ro -v /etc/group:/etc/group:ro"
    hosts.one.run(f"docker run -d --name front --net=weave -p 8080:80 {mounts} real-nginx")
    addresses = set()
    for shell, name in ((hosts.two, "far"), (hosts.one, "near")):
        shell.run(f"docker run -d --net=weave --name web --hostname {name} nginx")
        addresses.add(shell.run("docker inspect -f '{{.NetworkSettings.Networks.weave.IPAddress}}' web"))
        eventually(lambda name=name: hosts.one.run("curl -s -m 2 http://localhost:8080/host || :") == name, name)
        shell.run("docker rm -f web")
    hosts.one.run("docker rm -f front")
    assert len(addresses) == 2


def test_prometheus_scrapes_containers_on_both_hosts(hosts: Hosts) -> None:
    hosts.one.run(
        "docker run -d --name shop --net=weave -l 'traefik.http.routers.shop.rule=Host(`shop.example.com`)' nginx"
    )
    eventually(lambda: len(hosts.one.run("weave dns-lookup shop").split()) == 2)
    addresses = hosts.one.run("weave dns-lookup shop; docker restart -t0 prometheus >/dev/null").split()

    def scraped() -> set[tuple[str, str]]:
        body = hosts.one.run("curl -sf 'http://localhost:9090/api/v1/query?query=orders' || echo '{}'")
        series = json.loads(body).get("data", {}).get("result", ())
        return {(item["metric"]["job"], item["metric"]["instance"]) for item in series}

    expected = {(job, f"{address}:80") for job in ("by-name", "by-label") for address in addresses}
    eventually(lambda: scraped() == expected, "both jobs", timeout_s=SLOW_TIMEOUT_S)
    hosts.one.run("docker rm -f shop")


def test_labels_are_hidden_from_other_users_and_the_socket_changes_nothing(hosts: Hosts) -> None:
    socket, nobody = "/run/weave-discovery/docker.sock", "setpriv --reuid 65534 --regid 65534 --clear-groups"
    assert (
        hosts.one.run("docker exec early ls /discovery; stat -c '%a %u' /run/weave-discovery") == "docker.sock\n750 0"
    )
    assert hosts.one.run(f"{nobody} curl -s --unix-socket {socket} http://x/_ping || echo denied") == "denied"
    assert "shop.example.com" in hosts.one.run(f"curl -s --unix-socket {socket} http://x/containers/json")
    assert "shop.example.com" not in hosts.one.run(
        "for path in report status metrics; do curl -s localhost:6784/$path; done"
    )
    assert "read-only discovery socket" in hosts.one.run(f"! docker -H unix://{socket} rm -f shop")
    assert "not listed for reverse proxies: none of its labels" in hosts.one.run("weave why traefik")


def test_replicas_of_a_host_that_goes_silent_leave_the_rotation(hosts: Hosts) -> None:
    hosts.one.run(RUN_SHOP.format("stays", "outage"))
    hosts.two.run(RUN_SHOP.format("lost", "outage"))
    wait_for_replicas(hosts, "outage", "stays", "lost")
    with hosts.machines.silenced("host2"):
        wait_for_replicas(hosts, "outage", "stays")
    wait_for_replicas(hosts, "outage", "stays", "lost")
