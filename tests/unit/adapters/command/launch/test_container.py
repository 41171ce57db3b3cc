"""Tests how the CLI tracks and configures an agent that runs in a container. Docker is not needed."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from adapters.agent.lifecycle import service_managers
from adapters.command.launch import container, daemon
from adapters.shared.agent_process import LaunchError
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.options.settings import parse
from adapters.shared.password import PasswordError, from_key_file

ROOT = Path(__file__).parents[5]
ENV = {"WEAVE_PASSWORD": "correct horse", "WEAVE_MTU": "1400", "HOME": "/root", "DOCKER_BRIDGE": "br0"}


def test_agent_container_is_found_only_through_its_marker_file(tmp_path: Path) -> None:
    assert container.find(tmp_path) is None
    assert not container.end(tmp_path)
    service_managers.remember(tmp_path, {})
    assert container.find(tmp_path) is None
    agent_container = container.AgentContainer("/run/docker.sock", "weave", "/var/lib/weave/key")
    service_managers.remember(tmp_path, {container.MARKER_VARIABLE: json.dumps(agent_container._asdict())})
    assert container.find(tmp_path) == agent_container


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"docker": 1}', "null"])
def test_invalid_marker_file_is_reported_with_advice(tmp_path: Path, text: str) -> None:
    (tmp_path / container.MARKER).write_text(text)
    with pytest.raises(LaunchError, match="remove it if no agent runs in Docker"):
        container.find(tmp_path)


def test_stop_fails_and_keeps_the_marker_if_docker_is_unreachable(tmp_path: Path) -> None:
    agent_container = container.AgentContainer(str(tmp_path / "docker.sock"), "weave", str(tmp_path / "key"))
    (tmp_path / container.MARKER).write_text(json.dumps(agent_container._asdict()))
    with pytest.raises(Failure, match="cannot connect to Docker"):
        container.end(tmp_path)
    assert container.find(tmp_path) == agent_container


class Daemon:
    """A fake Docker daemon whose container is restarting: it rejects the first requests of each kind."""

    def __init__(self, refusals: int, status: int = 500) -> None:
        self.refusals, self.status, self.requests = refusals, status, list[str]()
        self.exists = True

    def send_request(self, _address: str, method: str, path: str, _body: object = None) -> object:
        if not self.exists:
            raise Missing(404, "no such container")
        request = f"{method} {path.partition('?')[0].rpartition('/')[2]}"
        if method == "GET":
            return {"State": {"Status": "restarting"}, "Config": {"Labels": {container.LABEL: ""}}}
        self.requests.append(request)
        if self.requests.count(request) <= self.refusals:
            raise DockerError(self.status, "cannot update a stopped container")
        self.exists = method != "DELETE"
        return None


@pytest.fixture
def runtime_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The runtime directory of an agent in a container."""
    agent_container = container.AgentContainer("/run/docker.sock", "weave", str(tmp_path / "key"))
    (tmp_path / container.MARKER).write_text(json.dumps(agent_container._asdict()))
    monkeypatch.setattr(container, "POLL_S", 0.0)
    return tmp_path


def test_stopping_a_restarting_container_retries_until_docker_accepts(
    runtime_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    docker = Daemon(refusals=2)
    monkeypatch.setattr(container, "send_request", docker.send_request)
    assert container.end(runtime_dir)
    assert docker.requests == [request for request in ("POST update", "POST stop", "DELETE weave") for _ in range(3)]
    assert container.find(runtime_dir) is None


def test_permanent_docker_error_is_reported_and_not_retried(runtime_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    docker = Daemon(refusals=1, status=400)
    monkeypatch.setattr(container, "send_request", docker.send_request)
    with pytest.raises(Failure, match="stopped container"):
        container.end(runtime_dir)
    assert docker.requests == ["POST update", "POST stop"], "a failed update does not prevent the stop"
    assert container.find(runtime_dir) is not None


def test_concurrent_removal_of_the_agent_container_is_not_an_error(
    runtime_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    docker = Daemon(refusals=0)

    def send_request(*request: object) -> object:
        docker.exists = request[1] == "GET"
        return docker.send_request(*request)  # type: ignore[arg-type]

    monkeypatch.setattr(container, "send_request", send_request)
    assert container.end(runtime_dir)
    assert container.find(runtime_dir) is None


def test_container_spec_has_variables_options_and_mounts_but_no_password(tmp_path: Path) -> None:
    env = {**ENV, "WEAVE_RUNTIME_DIR": str(tmp_path / "run"), "WEAVE_DATA_DIR": str(tmp_path / "data")}
    settings = parse(["--proxy=false", "--plugin=false"], env)
    agent_container = container.AgentContainer("/run/docker.sock", "weave", str(tmp_path / "data" / "key"))
    body = container.description(settings, ["--proxy=false"], env, agent_container, "/var/lib/docker", has_key=True)
    assert "horse" not in json.dumps(body)
    assert "WEAVE_MTU=1400" in body["Env"]
    assert "DOCKER_BRIDGE=br0" in body["Env"]
    assert not any(item.startswith("HOME=") for item in body["Env"])
    assert body["Cmd"][-1] == "--proxy=false", "the user's options come last and take precedence"
    mounts = {mount["Target"]: mount for mount in body["HostConfig"]["Mounts"]}
    assert {"/run", "/var/lib/docker/containers", env["WEAVE_RUNTIME_DIR"], env["WEAVE_DATA_DIR"]} <= mounts.keys()
    assert all(
        ("NonRecursive" in mount["BindOptions"]) != ("Propagation" in mount["BindOptions"]) for mount in mounts.values()
    )


@pytest.mark.parametrize("data", [b"", b"k" * 31, b"k" * 33])
def test_a_key_file_that_does_not_hold_a_key_is_refused(tmp_path: Path, data: bytes) -> None:
    file = tmp_path / "key"
    with pytest.raises(PasswordError, match="launch again with the password"):
        from_key_file(str(file))
    file.write_bytes(data)
    with pytest.raises(PasswordError, match="does not contain a valid key"):
        from_key_file(str(file))


@pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed: the unit file is not checked"
)
def test_systemd_analyze_accepts_the_unit_file(tmp_path: Path) -> None:
    # systemd-analyze checks that the executable exists, and `weave` may not be installed here.
    text = (ROOT / "packaging" / "weave.service").read_text().replace("ExecStart=weave ", "ExecStart=/bin/true ")
    (tmp_path / "weave.service").write_text(text)
    result = subprocess.run(
        ("systemd-analyze", "verify", tmp_path / "weave.service"),
        capture_output=True,
        text=True,
        check=False,
        env=os.environ,
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_waiting_for_the_container_prints_one_progress_message(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ready, methods = tmp_path / "ready", list[str]()

    def send_request(_docker: str, method: str, _path: str) -> dict[str, dict[str, str]]:
        methods.append(method)
        if len(methods) == 3:
            ready.write_text("ok\n")
        return {"State": {"Status": "running"}}

    monkeypatch.setattr(container, "send_request", send_request)
    monkeypatch.setattr(daemon, "PROGRESS_AFTER_S", -1.0)
    container._wait_until_ready("docker.sock", "weave", ready)
    assert capsys.readouterr().err == "weave: the agent is starting ...\n"


def test_the_unit_has_the_capabilities_of_the_container() -> None:
    lines = (ROOT / "packaging" / "weave.service").read_text().splitlines()
    capabilities = " ".join(line.partition("=")[2] for line in lines if line.startswith("CapabilityBoundingSet="))
    # Docker 20.10 may not know BPF, which is a part of SYS_ADMIN.
    assert capabilities.replace("CAP_", "").split() == [*container.CAPABILITIES, "BPF"]


def test_memlock_is_unlimited_on_kernels_that_charge_bpf_maps_to_it() -> None:
    assert container.limits("5.10.0-28-amd64") == [{"Name": "memlock", "Soft": -1, "Hard": -1}]
    assert container.limits("5.15.0-91-generic") == []
