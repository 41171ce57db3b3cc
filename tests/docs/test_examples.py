"""Runs the commands in the tutorials and how-to guides on fresh hosts, and checks their output."""

import json
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.command.launch.token import decode
from tests.docs import podman_5
from tests.docs.example_runner import DOCS, ROOT, run_example, run_page
from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.examples import Example, examples
from tests.docs.machines import HOSTS, Machines, Shell

PAGES = (*sorted(DOCS.glob("tutorial/*.md")), *sorted(DOCS.glob("how-to/*.md")))
WITH_OWN_TESTS = (
    "compose-storage.md",
    "compose-update.md",
    "compose.md",
    "home-and-server.md",
    "laptop.md",
    "multicast.md",
    "partition.md",
    "reverse-proxy.md",
)
"""Like README, these pages need further programs, and have test files of their own."""
SECTIONS_WITH_OWN_TESTS = (
    ("hosts.md", "Replace the server"),
    ("monitoring.md", "Check a Compose project"),
    ("monitoring.md", "Uptime monitors"),
    ("monitoring.md", "Prometheus and Grafana"),
    ("services.md", "Forward ports between a server and a home"),
)
AT_NIGHT = ("cni.md", "configure.md", "docker-proxy.md", "ipv6.md", "monitoring.md", "podman.md", "troubleshooting.md")
SIDE_TOPIC = pytest.mark.nightly("a guide off the main path, whose features have tests of their own")
RECIPES = {name: Path(__file__).parent / "recipes" / name for name in ("policy.md", "troubleshooting.md")}
"""By page, further examples that run after it, on the hosts that it has set up."""
CHECKOUT = "checkout"
"""The location that stands for the reader's checkout of the project, on this machine."""


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    hosts = Machines(tmp_path_factory.mktemp("machines"), f"wnm{os.getpid()}")
    try:
        hosts.start()
        yield hosts
    finally:
        hosts.end()


def _in_order() -> list[Path]:
    """Return all pages, those that need Docker last: agents start sooner on hosts without it."""
    return sorted((page for page in PAGES if page.name not in WITH_OWN_TESTS), key=_mentions_docker)


def _mentions_docker(page: Path) -> bool:
    sections = (section.partition("\n") for section in page.read_text("utf-8").split("\n## "))
    return any(
        "docker " in text for heading, _, text in sections if (page.name, heading) not in SECTIONS_WITH_OWN_TESTS
    )


@pytest.mark.parametrize(
    "page",
    [pytest.param(page, id=page.stem, marks=SIDE_TOPIC if page.name in AT_NIGHT else ()) for page in _in_order()],
)
def test_documentation_examples_run_and_print_the_documented_output(page: Path, request: pytest.FixtureRequest) -> None:
    default_location = CHECKOUT if page.parent.name == "tutorial" else HOSTS[0]
    blocks = examples(page.read_text("utf-8"), default_location)
    blocks = [block for block in blocks if (page.name, block.section) not in SECTIONS_WITH_OWN_TESTS]
    if not blocks:
        return
    with ExitStack() as stack:
        shells = {}
        if _is_used(CHECKOUT, blocks):
            shells[CHECKOUT] = stack.enter_context(Shell(("bash",), ROOT))
        for host in HOSTS:
            if not _is_used(host, blocks):
                continue
            machines: Machines = request.getfixturevalue("machines")
            if any("docker" in text for location, text in _commands(blocks) if location == host):
                machines.need_docker(host)
            stack.callback(machines.refresh, host)
            shells[host] = stack.enter_context(Shell(machines.command(host)))
            if any("weave compose-up" in text for location, text in _commands(blocks) if location == host):
                shells[host].need_compose()
            if any("setup-podman" in text for location, text in _commands(blocks) if location == host):
                _set_up_podman_5(machines, host, shells[host], stack)
        for example in blocks:
            run_example(example, shells, page)
        if page.name in RECIPES:
            run_page(RECIPES[page.name], shells)


def test_commands_printed_by_a_secure_launch_produce_an_encrypted_network(machines: Machines) -> None:
    with ExitStack() as stack:
        host1, host2 = (stack.enter_context(Shell(machines.command(host))) for host in HOSTS[:2])
        for host in HOSTS[:2]:
            machines.need_docker(host)
            stack.callback(machines.refresh, host)
        join, start, _ = re.findall(r"^  (\w.*)", host1.run_on_terminal("weave launch --secure"), re.MULTILINE)
        assert re.search("It is (connected to host1|not connected yet)", host2.run_on_terminal(join))
        host1.run_on_terminal(start)
        host2.run("settled")
        assert "1 packets received" in host2.run_on_terminal("docker $(weave config) run --rm alpine ping -c1 web")

        agent = host2.run("read pid _ </run/weave/weave.pid; cat /proc/$pid/cmdline /proc/$pid/environ")
        token = join.split()[1]
        assert not [secret for secret in (token, decode(token)[0]) if secret in agent]
        host2.run("docker run -d --name lost nginx")
        local, remote = json.loads(host2.run("weave ls --json"))
        assert (remote["NickName"], remote["Encrypted"], remote["Containers"][0]["Name"]) == ("host1", True, "web")
        assert [item["Name"] for item in local["NotAttached"]] == ["lost"]
        listed = host2.run("weave ls")
        assert re.search(r"network connect weave lost.*\n\nhost1 \(connected.*\n  web +10\S+ +web.weave", listed)
        assert "docker network connect weave lost" in host2.run("weave doctor")
        _check_messages(host1, host2, token)


def _check_messages(host1: Shell, host2: Shell, token: str) -> None:
    """Check that commands print more on a terminal than in a script."""
    assert host1.run_on_terminal("weave ps") == host1.run("weave ps") + "  web"
    policy = "{kind: NetworkPolicy, apiVersion: networking.k8s.io/v1, metadata: {name: a}, spec: {podSelector: {}}}"
    assert host1.run(f"echo '{policy}' >a.yaml; weave policy apply a.yaml 2>/dev/null") == ""
    assert re.fullmatch(
        r"the policy default/a is unchanged\s+default/a selects web\n"
        r"  incoming: it allows nothing\n(?s:.*)\nenforced on \d of 2 hosts.*",
        host1.run_on_terminal("weave policy apply a.yaml"),
    )
    stopped = host1.run_on_terminal("weave stop")
    assert "container traffic to other hosts stops" in stopped
    assert "weave env" not in stopped
    assert "host1 (not connected" in host2.run("weave ls")
    assert host1.run("weave launch --secure 2>/dev/null").endswith(f" --join {token}"), "the password is kept"
    assert host2.run("weave stop 2>/dev/null") == ""
    assert host2.run("weave launch host1 2>/dev/null").isdigit()
    assert "weave env" not in host1.run_on_terminal("weave reset --force")
    host1.run("test ! -e /var/lib/weave/token")


def _set_up_podman_5(machines: Machines, host: str, shell: Shell, stack: ExitStack) -> None:
    try:
        setup = podman_5.prepare(machines, host)
    except podman_5.UnavailableError as error:
        pytest.skip(f"examples for Podman 5 are not run: {error}")
    stack.callback(podman_5.end, machines, host, setup)
    shell.run(setup)


def _commands(blocks: list[Example]) -> list[tuple[str, str]]:
    commands = [(location, example.text) for example in blocks for location in example.locations]
    return [*(setup for example in blocks for setup in example.setup), *commands]


def _is_used(location: str, blocks: list[Example]) -> bool:
    return any(location == used for used, _ in _commands(blocks))
