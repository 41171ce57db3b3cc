"""Tests that the web UI, `weave ls`, the doctor and the metrics report the same problems of a Compose project.

The project has an unhealthy replica, a database that runs on two hosts, and a replica on a host that has lost power.
"""

import json
import os
import re
from collections.abc import Iterator
from typing import Any

import pytest

from core.version import VERSION
from tests.docs.machines import HOSTS, Machines, Shell
from tests.support import browser as browsers
from tests.support.browser import Browser
from tests.support.docker_daemon import pytestmark as requirements
from tests.support.http_api import validated
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains

pytestmark = [pytest.mark.nightly("views that unit tests also cover"), *requirements]
KINDS = {"peer-unreachable": "host3", "container-unhealthy": "blog-api-1", "volume-split": "blog/db"}
"""The problems, the worst first, with their subjects."""
FAILING = "--health-cmd false --health-interval 1s --health-retries 1"
NOBODY = "setpriv --reuid=65534 --regid=65534 --clear-groups"


def start(shell: Shell, service: str, options: str = "") -> None:
    labels = f"-l com.docker.compose.project=blog -l com.docker.compose.service={service}"
    labels += " -l com.docker.compose.config-hash -l token=s3cret"
    shell.run(f"docker run -d --net=weave --expose 80 --name blog-{service}-1 {labels} {options} alpine sleep 9999")


def problems(shell: Shell) -> dict[str, str]:
    """Return the kinds and subjects of the agent's warnings, as the doctor reports them."""
    findings = json.loads(shell.run("weave doctor --json || :"))
    return {item["kind"]: item["subject"] for item in findings if item["kind"] and item["verdict"] == "look"}


def get(shell: Shell, target: str) -> tuple[int, Any]:
    """Return the status and the body of a JSON response, which must match the OpenAPI file."""
    text, status = shell.run(f"curl -sw ' %{{http_code}}\\n' '127.0.0.1:6784{target}'").rsplit(None, 1)
    return int(status), validated(target, int(status), "application/json", text)


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    machines = Machines(tmp_path_factory.mktemp("machines"), f"wnv{os.getpid()}")
    try:
        machines.start()
        for host in HOSTS:
            machines.need_docker(host)
            machines.run(host, f"weave launch {'' if host == 'host1' else 'host1'}; weave prime")
        yield machines
    finally:
        machines.end()


@pytest.fixture(scope="module")
def host1(machines: Machines) -> Iterator[Shell]:
    """A shell on host1, which has noticed all three problems."""
    with Shell(machines.command("host1")) as one:
        with Shell(machines.command("host2")) as two, Shell(machines.command("host3")) as three:
            for shell, options in ((one, ""), (two, FAILING), (three, "")):
                start(shell, "api", options)
            for shell in (one, two):
                start(shell, "db", "-v data:/data")
        eventually_contains(lambda: one.run("weave ls --projects"), "2/3 ready")
        with machines.silenced("host3"):
            lost = re.compile(r"lost the connection to host3 \(\S+\) at 198")
            eventually(lambda: lost.search(one.run("cat /run/weave/weave.log")), "the log", timeout_s=SLOW_TIMEOUT_S)
            eventually(lambda: problems(one) == KINDS, "the three warnings, and no other")
            yield one


def test_metrics_count_the_problems_by_kind_and_none_is_an_alarm(host1: Shell) -> None:
    metrics = host1.run("curl -s 127.0.0.1:6782/metrics")
    assert sorted(re.findall(r'^weave_problems{.*kind="(.*)",level="warning"} 1$', metrics, re.M)) == sorted(KINDS)
    assert "\nweave_alarms 0\n" in metrics
    assert f'\nweave_build_info{{version="{VERSION}"}} 1\n' in metrics


def test_project_is_healthy_while_each_service_has_a_ready_replica(host1: Shell) -> None:
    assert [get(host1, path)[0] for path in ("/hosts", "/projects", "/healthz", "/healthz?project=blog")] == [200] * 4
    host1.run("docker pause blog-api-1")
    try:
        eventually(lambda: get(host1, "/healthz?project=blog")[0] == 503)
    finally:
        host1.run("docker unpause blog-api-1")
    eventually(lambda: get(host1, "/healthz?project=blog")[0] == 200)


@pytest.mark.parametrize("user", ["", NOBODY], ids=["root", "unprivileged"])
def test_ls_shows_the_state_of_each_container_and_service(host1: Shell, user: str) -> None:
    listed = host1.run(f"{user} weave ls --json blog-api-1")
    assert [host["Containers"][0]["State"] for host in json.loads(listed)] == ["ready", "unhealthy", "unreachable"]
    assert "s3cret" not in listed + host1.run("curl -s 127.0.0.1:6784/picture")
    assert [" ".join(line.split()) for line in host1.run(f"{user} weave ls --projects").splitlines()] == [
        "blog api 1/3 ready host1, host2, host3 weave",
        "blog db 2/2 ready host1, host2 weave",
    ]


def test_status_lists_the_problems(host1: Shell) -> None:
    status = host1.run_on_terminal("weave status")
    assert status.startswith("host1 has 3 warnings.")
    for text in ("host3 is unreachable", "blog-api-1 on host2 is unhealthy", "service db of the Compose project blog"):
        assert text in status


def test_ls_and_why_show_named_networks(host1: Shell) -> None:
    labels = "-l com.docker.compose.config-hash -l com.docker.compose.project=shop -l com.docker.compose.service"
    try:
        for network in ("shop_front", "shop_back"):
            host1.run(f"docker network create --driver=weavenet --ipam-driver=null {network}")
        for service, network in (("edge", "front"), ("app", "front"), ("store", "back")):
            options = f"--name shop-{service}-1 --net=shop_{network} --network-alias={service} {labels}={service}"
            host1.run(f"docker run -d {options} alpine sleep 9999")
        host1.run("docker network connect --alias=app shop_back shop-app-1")
        both = re.compile(r"shop +app +1/1 ready +host1 +shop_back, shop_front")
        eventually(lambda: both.search(host1.run("weave ls --projects shop")))
        (local,) = json.loads(host1.run("weave ls --json shop_back"))
        assert [(item["Name"], len(item["Addresses"])) for item in local["Containers"]] == [
            ("shop-app-1", 2),
            ("shop-store-1", 1),
        ]
        assert host1.run("weave why app store:5432").startswith("allowed")
        assert "share no network: shop-edge-1 is on shop_front, and shop-store-1" in host1.run(
            "weave why edge store:5432"
        )
        for name in ("store", "store.shop_back", "store.shop_back.weave.local"):
            assert re.match(r"store.shop_back. resolves to 10.*for shop-store-1 ", host1.run(f"weave why {name}"), re.S)
        address = local["Containers"][1]["Addresses"][0].partition("/")[0]
        assert re.search("held by shop-store-1 .*the network shop_back", host1.run(f"weave why {address}"), re.S)
        assert re.search(
            r"shop-app-1 .* shop_back, shop_front .*/22  app shop-app-1 ", host1.run_on_terminal("weave ls")
        )
        assert problems(host1) == KINDS
    finally:
        host1.run("docker rm -f shop-edge-1 shop-app-1 shop-store-1")
    eventually(lambda: "shop" not in host1.run("weave ls --projects"))


@pytest.mark.usefixtures("host1")
@pytest.mark.skipif(browsers.find() is None, reason="NOT TESTED: the web UI needs chromium")
def test_web_ui_shows_the_problems_and_its_badge_leads_to_the_advice(machines: Machines) -> None:
    with Browser(prefix=machines.network_prefix("host1")) as page:

        def text_of(element: str, expected: str) -> str:
            page.wait_for(f"document.getElementById('{element}').innerText.includes({expected!r})")
            return " ".join(page.evaluate(f"document.getElementById('{element}').innerText").split())

        page.device(1280, 760)
        page.open("http://127.0.0.1:6784/")
        assert text_of("health", "+2") == "host3 is unreachable +2"
        assert "blog-api-1 on host2 is unhealthy" in text_of("details", "service db of the Compose project blog")
        page.evaluate("document.querySelector('#health button').click()")
        assert re.search("Advice check that (host3|it) is up", text_of("details", "Advice"))
        page.evaluate("location.hash = '#list=projects&namespace=blog'")
        assert "blog api 1/3 ready host1, host2, host3 weave" in text_of("table", "Compose services: 2")
        page.evaluate("location.hash = '#list=containers&find=api'")
        states = re.findall(r"blog host\d (\w+)", text_of("table", "Containers: 3"))
        assert sorted(states) == ["ready", "unhealthy", "unreachable"]
        assert text_of("table", "Containers: 3").count("80/tcp") == 3
        page.evaluate("location.hash = '#list=networks'")
        assert "weave 10.32.0.0/12 3 blog-" in text_of("table", "Networks: 1")
