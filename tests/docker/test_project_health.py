"""Tests that a placed Compose project is healthy only if it runs as it was placed, with real Docker and a browser."""

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.docs.machines import Machines, Shell
from tests.support import browser as browsers
from tests.support.browser import Browser
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.docker_host import eventually

COMPOSE_FILE = """
x-idle: &idle {image: alpine, command: [sleep, "9999"], stop_signal: SIGKILL, restart: unless-stopped}
services:
  db: {<<: *idle, volumes: [./data:/data]}
  migrate: {image: alpine, command: ["true"]}
  web: {<<: *idle, depends_on: {migrate: {condition: service_completed_successfully}}}
  worker: *idle
"""
UP = "weave compose-up host1 host2=web"
Hosts = tuple[Shell, Shell]


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    machines = Machines(tmp_path_factory.mktemp("machines"), f"wnp{os.getpid()}")
    try:
        machines.start()
        yield machines
    finally:
        machines.end()


@pytest.fixture(scope="module")
def hosts(machines: Machines) -> Iterator[Hosts]:
    with ExitStack() as stack:
        shells = []
        for host in ("host1", "host2"):
            machines.need_docker(host)
            shells.append(shell := stack.enter_context(Shell(machines.command(host))))
            shell.need_compose()
            shell.run(f"weave launch {'' if host == 'host1' else 'host1'}; weave prime; mkdir shop; cd shop")
            shell.run(f"cat >compose.yaml <<'END'{COMPOSE_FILE}END")
        yield shells[0], shells[1]


def await_status(hosts: Hosts, query: str, status: int) -> None:
    request = f"curl -so /dev/null -w '%{{http_code}}\\n' '127.0.0.1:6784/healthz?{query}'"
    for shell in hosts:
        eventually(lambda shell=shell: shell.run(request) == str(status), f"{status} for {query}")


def place(hosts: Hosts) -> None:
    for shell in hosts:
        shell.run(UP)
    await_status(hosts, "project=shop&level=warning", 200)


@pytest.mark.nightly("unit tests check each of these views")
@pytest.mark.skipif(browsers.find() is None, reason="NOT TESTED: the web UI needs chromium")
def test_every_view_shows_a_missing_and_a_misplaced_service(machines: Machines, hosts: Hosts) -> None:
    host1, host2 = hosts
    place(hosts)
    labels = "-l com.docker.compose.config-hash -l com.docker.compose.project=shop -l com.docker.compose.service=worker"
    host2.run(f"docker compose rm -sf web; docker run -d --net=shop_default --name stray {labels} alpine sleep 9999")
    try:
        await_status(hosts, "project=shop", 503)
        eventually(lambda: "misplaced on host2" in host1.run_on_terminal("weave ls --projects"))
        assert re.search(r"shop +web +0/1 ready +host2 +-$", host1.run("weave ls --projects"), re.MULTILINE)
        assert "shop is down: it lacks web on host2" in host1.run("weave why shop").splitlines()[0]
        assert f"on host2, run '{UP}'" in " ".join(host1.run("weave doctor || :").split())
        assert 'weave_projects{state="down"} 1' in host1.run("curl -s 127.0.0.1:6782/metrics")
        with Browser(prefix=machines.network_prefix("host1")) as page:
            page.device(1280, 760)
            page.open("http://127.0.0.1:6784/#list=projects&namespace=shop")
            for element, text in (
                ("table", "0/1 ready, 1 missing"),
                ("table", "1 misplaced"),
                ("details", "misplaced"),
            ):
                page.wait_for(f"document.getElementById('{element}').innerText.includes({text!r})")
    finally:
        host2.run("docker rm -f stray")


@pytest.mark.nightly("unit tests check each of these views")
def test_a_prune_is_no_outage_and_a_missed_edit_is_a_warning(hosts: Hosts) -> None:
    host1, host2 = hosts
    place(hosts)
    host1.run("docker container prune -f")
    eventually(lambda: '"shop-migrate-1"' not in host2.run("weave ls --projects --json"))
    await_status(hosts, "project=shop&level=warning", 200)
    host2.run("docker compose rm -sf web; weave compose-up --timeout 0")
    # An edit of web itself would wait for the job of the new release.
    edit = "sed -i 's/worker: .*/worker: {<<: *idle, init: false}/' compose.yaml"
    host2.run(f"{edit}; weave compose-up --timeout 0")
    await_status(hosts, "project=shop&level=warning", 503)
    await_status(hosts, "project=shop", 200)
    eventually(lambda: "different versions of compose.yaml" in host1.run("weave status"))
    host1.run(f"{edit}; echo '# A comment' >>compose.yaml")
    place(hosts)


def test_a_placed_service_resolves_while_its_host_is_unreachable(machines: Machines, hosts: Hosts) -> None:
    host2 = hosts[1]
    place(hosts)
    lookup = "docker compose exec -T web nslookup -type=a db. | grep '^Address: 10'"
    address = host2.run(lookup)
    with machines.silenced("host1"):
        eventually(lambda: "served although host1 is unreachable" in host2.run("weave why db"))
        host2.run("docker compose restart web")
        assert host2.run(lookup) == address
        await_status((host2,), "project=shop", 503)
    await_status(hosts, "project=shop&level=warning", 200)
