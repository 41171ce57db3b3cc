"""Tests the agent as a Docker container: every `weave` command works as it does when the agent runs on the host."""

import json
import re
import subprocess
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.agent.subcommands.docker_containers import SHIM_KEPT
from adapters.tools.lab.hosts import Lab
from tests.docker.image_world import agent_image
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as requirements
from tests.support.labs import NO_AGENT, consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("another mode of Docker or of the launch"), *requirements]
LAB = f"{NAME}i"
PEER = "7e:00:00:00:0a:01"
PASSWORD = "correct horse"
TWO = lab_file(LAB, {"A": NO_AGENT, "B": {"launch": ("--no-dns", *consensus(2))}}, containers=("A.a1", "B.b1"))


class Host(Docker):
    """Host A, with a Docker daemon into which the agent's image is loaded."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, "A", directory)
        self.lab = lab
        self.home = Path(lab.environment("A")["WEAVE_RUNTIME_DIR"]).parent
        self("load", "-q", "-i", str(agent_image()))

    def launch(self, *args: str) -> str:
        peer = self.lab.address("B", "A")
        result = self.weave("launch", "--container", "--no-dns", "--plugin=false", "--name", PEER, *args, peer)
        # A slow launch prints progress messages that name what it is waiting for.
        others = [line for line in result.stderr.splitlines() if not line.startswith("weave: ")]
        assert (result.returncode, others) == (0, []), result.stderr
        return result.stdout.strip()

    def restart_daemon(self) -> None:
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)
        self._daemon = subprocess.Popen(self._daemon.args, stdout=self._log, stderr=self._log)
        eventually(lambda: self.try_to("version").returncode == 0)

    def established(self) -> bool:
        return "established" in self.weave("status", "connections").stdout


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as running_lab:
        yield running_lab


@pytest.fixture(scope="module")
def host(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    daemon = Host(lab, tmp_path_factory.mktemp("docker"))
    try:
        yield daemon
    finally:
        daemon.weave("stop")
        daemon.end()


@pytest.fixture
def agent(host: Host) -> str:
    """The ID of an agent container that runs without a password."""
    return host("ps", "-q", "--no-trunc", "--filter", "name=weave") or host.launch()


def test_up_to_date_image_is_not_rebuilt() -> None:
    image = agent_image()
    before = image.stat().st_mtime_ns
    agent_image.cache_clear()
    assert agent_image().stat().st_mtime_ns == before


def test_image_contains_the_agent_and_ebpf_object_but_no_shell() -> None:
    names: list[str] = []
    with tarfile.open(agent_image()) as image:
        for member in image:
            if member.name.endswith("layer.tar"):
                with tarfile.open(fileobj=image.extractfile(member)) as layer:
                    names += layer.getnames()
    assert "usr/lib/python3.15/site-packages/adapters/agent/main.py" in names
    assert "usr/lib/python3.15/site-packages/datapath/bpf/weave.bpf.o" in names
    assert "usr/share/doc/libc6/copyright" in names
    assert not [name for name in names if re.search(r"(^|/)bin/(sh|bash|dash|dpkg|apt)$|\.deb$", name)]


def test_cli_commands_work_with_the_agent_in_an_unprivileged_container(host: Host, lab: Lab, agent: str) -> None:
    assert re.fullmatch("[0-9a-f]{64}", agent)
    eventually(host.established)
    local_ip = host.weave("attach", str(lab.namespace("A", "a1").path)).stdout.strip()
    remote_ip = lab.attach("B", "b1")
    assert "3 received" in lab.run("A.a1", "ping", "-c3", "-i0.2", "-W2", "-q", remote_ip).stdout
    assert local_ip in host.weave("ps").stdout
    assert f"export DOCKER_HOST=unix://{host.home}/run/weave.sock" in host.weave("env").stdout
    again = host.weave("launch", "--container")
    assert (again.returncode, again.stdout) == (3, "")
    assert "already running" in again.stderr
    assert "runs in a container" in host.weave("upgrade").stderr
    inspected = json.loads(host("inspect", agent))[0]["HostConfig"]
    assert not inspected["Privileged"]
    assert inspected["RestartPolicy"]["Name"] == "always"
    assert host.weave("stop").returncode == 0
    assert "weave" not in host("ps", "-a", "--format", "{{.Names}}").split()
    assert "not running" in host.weave("stop").stderr
    host.launch()
    assert local_ip in host.weave("ps").stdout, "attachments survive a stop and a launch"
    assert host.weave("detach", str(lab.namespace("A", "a1").path)).stdout.strip() == local_ip


def test_containerised_agents_proxy_attaches_sibling_containers(host: Host, agent: str) -> None:
    proxy = f"unix://{host.home}/run/weave.sock"
    command = ("docker", "-H", proxy, "run", "--rm", "--net=none", "--hostname", "web", IMAGE)
    output = subprocess.run((*command, "cat", "/etc/hosts"), capture_output=True, text=True, check=True).stdout
    assert "created by Weave" in output, "the agent can access the daemon's files"
    output = subprocess.run((*command, "ip", "addr"), capture_output=True, text=True, check=True).stdout
    assert re.search(r"inet 10\.\d+\.\d+\.\d+/12 .*ethwe", output)


def test_docker_restart_restarts_the_agent_container_without_packet_loss(host: Host, lab: Lab, agent: str) -> None:
    eventually(host.established)
    host.weave("attach", str(lab.namespace("A", "a1").path))
    remote_ip = lab.attach("B", "b1")
    eventually(lambda: lab.run("A.a1", "ping", "-c1", "-W1", remote_ip).returncode == 0)
    ping_process = lab.start("A.a1", "ping", "-i0.02", "-W5", "-q", remote_ip)
    assert host.weave("connect", "192.0.2.9").returncode == 0
    host.restart_daemon()
    eventually(host.established)
    assert "192.0.2.9\n" in host.weave("status", "targets").stdout, "peers added after the launch are kept"
    assert host.weave("forget", "192.0.2.9").returncode == 0
    ping_process.send_signal(2)
    output = ping_process.communicate(timeout=TIMEOUT_S)[0]
    sent, received = (int(number) for number in re.findall(r"(\d+) (?:packets transmitted|received)", output))
    assert sent > 50
    assert received >= sent - 1, "the last packet may still be in flight"
    assert host("ps", "-q", "--no-trunc") == agent, "it is the same container"
    host.weave("detach", str(lab.namespace("A", "a1").path))


def test_password_is_not_exposed_and_a_missing_key_prevents_a_plaintext_start(host: Host) -> None:
    host.weave("stop")
    agent = host.launch("--password", PASSWORD)
    assert PASSWORD not in host("inspect", agent)
    cmdlines = b"".join(path.read_bytes() for path in _cmdline_files())
    assert PASSWORD.replace(" ", "\0").encode() not in cmdlines
    assert PASSWORD.encode() not in cmdlines
    key = host.home / "data" / "key"
    assert "Encryption: enabled" in host.weave("status").stdout
    assert key.stat().st_mode & 0o777 == 0o600
    assert PASSWORD.encode() not in key.read_bytes()
    host.weave("stop")
    assert host.weave("launch", "--resume").stdout.strip() == host("ps", "-q", "--no-trunc", "--filter", "name=weave")
    assert "Encryption: enabled" in host.weave("status").stdout
    key.unlink()
    host("restart", "-t", "5", "weave")
    eventually(lambda: "stop and launch again with the password" in _logs(host))
    assert "weave is not running" in host.weave("status").stderr
    assert host.weave("stop").returncode == 0, "an agent that cannot start can be stopped too"
    # Otherwise this host would refuse the launches of the following tests, which have no password.
    assert host.weave("reset", "--force").returncode == 0


@pytest.mark.parametrize(
    ("args", "environment", "message"),
    [
        (("--container", "--nonsense"), {}, "unrecognized arguments: --nonsense"),
        (("--container",), {"WEAVE_VERSION": "none"}, "there is no image weavenet/weave:none"),
        (("--container", "--no-dns", "--http-addr", "192.0.2.1:1"), {}, "192.0.2.1"),
        (("--container",), {"DOCKER_HOST": "unix:///run/no-docker.sock"}, "cannot connect to Docker"),
        (("--container",), {"DOCKER_HOST": "tcp://192.0.2.1:2375"}, "works only with Docker on this host"),
    ],
)
def test_failed_container_launch_reports_the_cause_and_cleans_up(
    host: Host, lab: Lab, args: tuple[str, ...], environment: dict[str, str], message: str
) -> None:
    variables = {**lab.environment("A"), "DOCKER_HOST": host.socket, **environment}
    command = lab.command("A", "weave", "launch", "--name", PEER, *args)
    result = subprocess.run(command, capture_output=True, text=True, env=variables, timeout=TIMEOUT_S, check=False)
    assert (result.returncode, result.stdout) == (1, "")
    assert message in result.stderr
    assert not host("ps", "-aq")
    assert not (host.home / "run" / "weave.container").exists()


def test_launch_does_not_replace_an_unrelated_container_named_weave(host: Host) -> None:
    other = host("create", "--name", "weave", IMAGE, "true")
    refused = host.weave("launch", "--container", "--no-dns")
    assert refused.returncode == 1
    assert "already in use" in refused.stderr
    assert host("ps", "-aq", "--no-trunc") == other
    host("rm", other)


def test_launch_loads_the_agent_image_if_docker_does_not_have_it(host: Host) -> None:
    host.weave("stop")
    host("rmi", "--force", *host("image", "ls", "-q", "weavenet/weave").split())
    result = host.weave("launch", "--container", "--no-dns", "--plugin=false", "--name", PEER)
    assert result.returncode == 0, result.stderr
    assert str(agent_image()) in result.stderr
    host.weave("stop")


def test_reset_removes_the_agent_container_interfaces_and_state(host: Host, lab: Lab) -> None:
    host.launch("--no-restart")
    eventually(host.established)
    deadline = time.monotonic() + TIMEOUT_S
    while (result := host.weave("reset")).returncode and time.monotonic() < deadline:
        assert "later" in result.stderr
        time.sleep(0.2)
    assert (result.returncode, result.stderr) == (0, "")
    assert SHIM_KEPT.format(host.home / "data" / "shim") not in result.stdout, "no container needs it"
    assert not host("ps", "-aq")
    assert "weave" not in lab.run("A", "ip", "-br", "link").stdout
    assert sorted(path.name for path in (host.home / "data").iterdir()) == ["journal.db.lock", "shim"]


def _cmdline_files() -> Iterator[Path]:
    for process in Path("/proc").iterdir():
        if process.name.isdigit():
            try:
                (process / "cmdline").read_bytes()
            except OSError:
                continue
            yield process / "cmdline"


def _logs(host: Host) -> str:
    result = host.try_to("logs", "weave")
    return result.stdout + result.stderr
