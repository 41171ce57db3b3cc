"""Runs the commands in the tutorials and how-to guides on fresh hosts, and checks their output."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from adapters.command.launch.token import decode
from tests.docs.examples import Example, examples, is_like
from tests.docs.machines import HOSTS, Machines, Shell

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = (ROOT / "README.md", *sorted(DOCS.glob("tutorial/*.md")), *sorted(DOCS.glob("how-to/*.md")))
CHECKOUT = "checkout"
"""The location that stands for the reader's checkout of the project, on this machine."""
PRIVATE = ("unshare", "--mount", "sh", "-c", "mount -t tmpfs tmpfs /run; mkdir -p /run/netns; exec bash")
"""A shell with a private /run, so that its labs are isolated from all others."""

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="hosts are namespaces, which need root"),
    pytest.mark.skipif(shutil.which("dockerd") is None, reason="dockerd is not installed: no example is run"),
    pytest.mark.skipif(not Path("/bin/busybox").exists(), reason="busybox-static is not installed: no images"),
]


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    made = Machines(tmp_path_factory.mktemp("machines"), f"wnm{os.getpid()}")
    try:
        made.start()
        yield made
    finally:
        made.end()


def _in_order() -> list[Path]:
    """Return all pages, those that need Docker last: agents start sooner on hosts without it."""
    return sorted(PAGES, key=lambda page: "docker " in page.read_text("utf-8"))


@pytest.mark.parametrize("page", _in_order(), ids=lambda page: page.stem)
def test_documentation_examples_run_and_print_the_documented_output(page: Path, request: pytest.FixtureRequest) -> None:
    home = CHECKOUT if page.parent.name == "tutorial" else HOSTS[0]
    found = examples(page.read_text("utf-8"), home)
    if not found:
        return
    with ExitStack() as stack:
        shells = {}
        if _is_used(CHECKOUT, found):
            shells[CHECKOUT] = stack.enter_context(Shell(PRIVATE, ROOT))
            stack.callback(shells[CHECKOUT].run, "weave lab down", is_strict=False)
        for host in HOSTS:
            if not _is_used(host, found):
                continue
            machines: Machines = request.getfixturevalue("machines")
            if any("docker" in text for place, text in _commands(found) if place == host):
                machines.need_docker(host)
            stack.callback(machines.refresh, host)
            shells[host] = stack.enter_context(Shell(machines.command(host)))
            if any("setup-podman" in text for place, text in _commands(found) if place == host):
                _give_podman_5(machines, host, shells[host], stack)
        for example in found:
            _run(example, shells, page)


def test_commands_printed_by_a_secure_launch_produce_an_encrypted_network(machines: Machines) -> None:
    with ExitStack() as stack:
        one, two = (stack.enter_context(Shell(machines.command(host))) for host in HOSTS[:2])
        for host in HOSTS[:2]:
            machines.need_docker(host)
            stack.callback(machines.refresh, host)
        join, start, _ = re.findall(r"^  (\w.*)", _typed(one, "weave launch --secure"), re.MULTILINE)
        assert re.search("It is (connected to host1|not connected yet)", _typed(two, join))
        _typed(one, start)
        two.run("settled")
        assert "1 packets received" in _typed(two, "docker $(weave config) run --rm alpine ping -c1 web")

        agent = two.run("read pid _ </run/weave/weave.pid; cat /proc/$pid/cmdline /proc/$pid/environ")
        assert not [secret for secret in (join.split()[-1], decode(join.split()[-1])[0]) if secret in agent]
        two.run("docker run -d --name lost nginx")
        here, there = json.loads(two.run("weave ls --json"))
        assert (there["NickName"], there["Encrypted"], there["Containers"][0]["Name"]) == ("host1", True, "web")
        assert [item["Name"] for item in here["NotAttached"]] == ["lost"]
        assert re.search(r"weave attach lost.*\n\nhost1 \(connected.*\n  web +10\S+ +web.weave", two.run("weave ls"))
        assert "weave attach lost" in two.run("weave doctor")
        _check_messages(one, two, join)


def _check_messages(one: Shell, two: Shell, join: str) -> None:
    """Check that commands print more on a terminal than in a script."""
    assert _typed(one, "weave ps") == one.run("weave ps") + "  web"
    policy = "{kind: NetworkPolicy, apiVersion: networking.k8s.io/v1, metadata: {name: a}, spec: {podSelector: {}}}"
    assert one.run(f"echo '{policy}' >a.yaml; weave policy apply a.yaml") == ""
    assert re.fullmatch(r"enforced on \d of 2 hosts.*", _typed(one, "weave policy apply a.yaml"))
    assert "eval $(weave env --restore)" in _typed(one, "weave stop")
    assert "host1 (not connected" in two.run("weave ls")
    assert one.run("weave launch --secure 2>/dev/null") == join, "the password is kept"
    assert two.run("weave stop") == ""
    assert two.run("weave launch host1 2>/dev/null").isdigit()
    assert "eval $(weave env --restore)" in _typed(one, "weave reset --force")
    one.run("test ! -e /var/lib/weave/token")


def _typed(shell: Shell, line: str) -> str:
    """Run a line on a terminal."""
    return shell.run(f"script --quiet --return --command {shlex.quote(line)} /dev/null")


def _give_podman_5(machines: Machines, host: str, shell: Shell, stack: ExitStack) -> None:
    from tests.docs import podman_5

    try:
        first = podman_5.prepare(machines, host)
    except podman_5.UnavailableError as error:
        pytest.skip(f"examples for Podman 5 are not run: {error}")
    stack.callback(podman_5.end, machines, host, first)
    shell.run(first)


def _run(example: Example, shells: dict[str, Shell], page: Path) -> None:
    for place, text in example.first:
        shells[place].run(text)
    for place in example.places:
        printed = shells[place].run(example.text)
    if example.shows is not None:
        where = f"{page.name}, line {example.line}"
        assert is_like(printed, example.shows), f"{where}:\n{example.text}\nprints\n{printed}"


def _commands(found: list[Example]) -> list[tuple[str, str]]:
    own = [(place, example.text) for example in found for place in example.places]
    return [*(first for example in found for first in example.first), *own]


def _is_used(place: str, found: list[Example]) -> bool:
    return any(place == used for used, _ in _commands(found))
