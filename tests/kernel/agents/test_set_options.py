"""`weave set` changes one option of a real agent, and keeps its other options, its peers and its key."""

import os
import socket
from collections.abc import Iterator

import psutil
import pytest

from adapters.shared.agent_client import Refused, send_request
from adapters.shared.agent_process import running_pid
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, peer_name
from core.defaults import CONTROL_SOCKET
from datapath.netns import run_in
from tests.kernel.packets_each_ms import Pings
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnso{os.getpid()}"
RANGE = "10.50.0.0/16"
RUNTIME = lab_kernel.directory(NAME, "B") / "run"


@pytest.fixture
def lab() -> Iterator[Lab]:
    """Host B has joined A with a token, and knows it only from `weave connect`."""
    with quiet_lab(lab_file(NAME, "AB", launch=None, containers=("A.a", "B.b"))) as lab:
        options = ("--docker-api=", "--resolv-conf=/dev/null", f"--ipalloc-range={RANGE}")
        token = weave(lab, "A", "launch", "--secure", "--name", peer_name(NAME, "A"), *options).split()[-1]
        token = f"{token.partition('@')[0]}@127.0.0.1:1"
        launch = ("weave", "launch", "--join", token, "--name", peer_name(NAME, "B"), "--ipalloc-init=observer")
        assert lab.run("B", "env", f"WEAVE_ARGS={token}", *launch, *options, timeout_s=SLOW_TIMEOUT_S).returncode == 0
        weave(lab, "B", "connect", lab.address("A", "B"))
        weave(lab, "A", "prime")
        eventually(lambda: is_connected(lab))
        yield lab


def weave(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, "weave", *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def is_connected(lab: Lab) -> bool:
    return "established encrypted" in weave(lab, "B", "status", "connections")


def described(lab: Lab) -> str:
    return weave(lab, "B", "report", "-f", "{{.Router.NickName}} {{.IPAM.Range}} {{len .Router.Targets}}")


def test_an_option_changes_under_traffic_and_a_failed_change_is_undone(lab: Lab) -> None:
    weave(lab, "B", "attach", str(lab.namespace("B", "b").path))
    address = weave(lab, "A", "attach", str(lab.namespace("A", "a").path))
    eventually(lambda: lab.run("B.b", "ping", "-c1", "-W1", address).returncode == 0)
    pings = Pings(str(lab.namespace("B", "b").path), address)
    pings.begin()
    try:
        assert "1 of 1 connections are back" in weave(lab, "B", "set", "--nickname", "shop")
    finally:
        pings.end()
    assert (pings.lost, described(lab)) == (0, f"shop {RANGE} 2")

    pid = running_pid(RUNTIME)
    assert "nothing to change" in weave(lab, "B", "set", "--nickname=shop")
    assert "--mtu" in lab.run("B", "weave", "set", "--mtu", "5").stderr
    assert running_pid(RUNTIME) == pid

    with run_in(str(lab.namespace("B").path), lambda: socket.create_server(("", 7000))):
        failed = lab.run("B", "weave", "set", "--nickname=other", "--port=7000", timeout_s=SLOW_TIMEOUT_S)
    assert failed.returncode == 1
    assert "7000" in failed.stderr
    assert "running with the previous options" in failed.stderr
    assert described(lab) == f"shop {RANGE} 2"
    eventually(lambda: is_connected(lab))

    weave(lab, "B", "stop")
    assert "weave launch --resume" in weave(lab, "B", "set", "--log-level", "debug")
    weave(lab, "B", "launch", "--resume")
    assert described(lab) == f"shop {RANGE} 2"
    assert "--log-level debug" in weave(lab, "B", "status")


@pytest.mark.nightly("restarts real agents many times")
def test_previous_options_return_after_the_command_was_killed(lab: Lab) -> None:
    before, pid = described(lab), running_pid(RUNTIME)
    script = f"""setsid weave set --nickname=other --host=198.18.9.9 &
    while grep -qs '^{pid} ' {RUNTIME}/weave.pid; do sleep 0.01; done; kill -9 -$!"""
    assert lab.run("B", "sh", "-ec", script, timeout_s=SLOW_TIMEOUT_S).returncode == 0
    # This waits for the lock, which the detached process holds until the agent is back.
    assert "already runs" in weave(lab, "B", "upgrade")
    assert running_pid(RUNTIME) != pid
    assert described(lab) == before


@pytest.mark.nightly("restarts real agents many times")
def test_problems_of_the_new_agent_are_printed(lab: Lab) -> None:
    assert lab.run("B", "ip", "route", "add", "10.60.0.0/24", "via", lab.address("A", "B")).returncode == 0
    result = lab.run("B", "weave", "set", "--ipalloc-range=10.60.0.0/16", timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0
    assert "overlaps with existing route on host: 10.60.0.0/24" in result.stderr
    assert RANGE in result.stderr, "the peer's range"


@pytest.mark.nightly("restarts real agents many times")
def test_a_renamed_host_keeps_its_peers(lab: Lab) -> None:
    weave(lab, "B", "stop")
    args = ("--name", peer_name(NAME, "B"), "--docker-api=", "--resolv-conf=/dev/null", f"--ipalloc-range={RANGE}")
    weave(lab, "B", "launch", *args, lab.address("A", "B"))
    weave(lab, "B", "set", "--name", "7a:00:00:00:00:02")
    eventually(lambda: is_connected(lab))
    assert weave(lab, "B", "report", "-f", "{{.Router.Name}}") == "7a:00:00:00:00:02"


@pytest.mark.nightly("restarts real agents many times")
def test_the_commands_in_the_warning_restore_what_a_launch_has_dropped(lab: Lab) -> None:
    weave(lab, "B", "stop")
    result = lab.run("B", "weave", "launch", "--docker-api=", timeout_s=SLOW_TIMEOUT_S)
    commands = [line.partition("run: ")[2] for line in result.stderr.splitlines() if "drops the saved" in line]
    assert (result.returncode, len(commands)) == (0, 2)
    assert lab.run("B", "sh", "-ec", "\n".join(commands), timeout_s=SLOW_TIMEOUT_S).returncode == 0
    assert described(lab).split()[1:] == [RANGE, "1"]


def test_a_token_reaches_neither_the_agent_as_a_peer_nor_its_helper_processes(lab: Lab) -> None:
    token = weave(lab, "B", "token").split()[-1]
    for method, path, form in (("POST", "/forget", [("peer", token)]), ("DELETE", f"/peer/{token}", [])):
        with pytest.raises(Refused, match="a token is not a peer"):
            send_request(RUNTIME / CONTROL_SOCKET, method, path, form)
    agent = psutil.Process(running_pid(RUNTIME))
    assert "weave1-" in agent.environ()["WEAVE_ARGS"]
    environments = [repr(helper.environ()) for helper in agent.children()]
    assert len(environments) >= 2
    assert not any("weave1-" in environment for environment in environments)
