"""Tests that the committed CNI binary matches its source, is statically linked, and forwards requests unchanged."""

import json
import platform
import shutil
import socket
import struct
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.runtimes.cni import install, plugin
from adapters.agent.runtimes.cni.versions import SUPPORTED

BINARY_DIRECTORY = Path(plugin.__file__).parent / "binary"
MACHINES = {"x86_64": 62, "aarch64": 183}
PT_INTERP, PT_DYNAMIC = 3, 2
CONFIG = '{"prevResult": {"cniVersion": "0.2.0"}, "name": "cniVersion", "cniVersion" : "0.4.0"}'
NO_RESPONSE = {
    "cniVersion": "0.4.0",
    "code": 11,
    "msg": "weave: the agent did not respond to this request; see its log",
}


def run_cni(command: str, directory: Path, config: str = CONFIG) -> tuple[int, Any]:
    """Invoke the binary as a CNI runtime does; return its exit status and parsed output."""
    return run(config, CNI_COMMAND=command, WEAVE_RUNTIME_DIR=str(directory))


def run(config: str, *args: str, **environment: str) -> tuple[int, Any]:
    """Run the binary; return its exit status and parsed output."""
    program = str(BINARY_DIRECTORY / f"weave-net-{platform.machine()}")
    process = subprocess.run(
        (program, *args), input=config, env=environment, capture_output=True, text=True, check=False
    )
    return process.returncode, json.loads(process.stdout) if process.stdout.strip() else None


@pytest.mark.parametrize("machine", MACHINES)
def test_binary_is_a_statically_linked_elf_for_its_architecture(machine: str) -> None:
    data = (BINARY_DIRECTORY / f"weave-net-{machine}").read_bytes()
    assert data[:6] == b"\x7fELF\x02\x01"
    assert struct.unpack_from("<H", data, 18)[0] == MACHINES[machine]
    (offset,) = struct.unpack_from("<Q", data, 32)
    size, count = struct.unpack_from("<HH", data, 54)
    kinds = [struct.unpack_from("<I", data, offset + index * size)[0] for index in range(count)]
    assert PT_INTERP not in kinds
    assert PT_DYNAMIC not in kinds


@pytest.mark.system
@pytest.mark.parametrize("machine", MACHINES)
def test_committed_binary_is_reproducible_from_its_source(machine: str, tmp_path: Path) -> None:
    if shutil.which(f"{machine}-linux-gnu-gcc") is None:
        pytest.skip(f"there is no compiler for {machine}")
    version = subprocess.run((f"{machine}-linux-gnu-gcc", "-dumpversion"), capture_output=True, text=True, check=True)
    if version.stdout.strip() != "12":
        pytest.skip("only the compiler of Debian 12 reproduces the same bytes")
    subprocess.run((str(BINARY_DIRECTORY / "build.sh"), str(tmp_path)), check=True, capture_output=True)
    assert (tmp_path / f"weave-net-{machine}").read_bytes() == (BINARY_DIRECTORY / f"weave-net-{machine}").read_bytes()


def test_cni_version_succeeds_without_an_agent(tmp_path: Path) -> None:
    assert run_cni("VERSION", tmp_path) == (0, {"cniVersion": "0.4.0", "supportedVersions": list(SUPPORTED)})
    assert run_cni("VERSION", tmp_path, "")[0] == 0


@pytest.mark.parametrize(
    ("response", "status", "output"),
    [
        (b'200 OK\r\nX: y\r\n\r\n{"a": 1}', 0, {"a": 1}),
        (b"200 OK\r\n\r\n", 0, None),
        (b'422 Unprocessable Entity\r\n\r\n{"code": 7}', 1, {"code": 7}),
        (b"404 Not Found\r\n\r\nwhat?", 1, NO_RESPONSE),
        (b"", 1, NO_RESPONSE),
        (b'200 OK\r\nX: y\r\ncontent-Length: 8\r\n\r\n{"a": 1}', 0, {"a": 1}),
        (b'200 OK\r\nContent-Length: 19\r\n\r\n{"a": 1}', 1, NO_RESPONSE),
        (b"200 OK\r\nContent-Length: 8\r\n\r\n", 1, NO_RESPONSE),
    ],
)
def test_cni_request_is_forwarded_to_the_agent_and_the_response_is_printed(
    response: bytes, status: int, output: object, tmp_path: Path
) -> None:
    result, request = with_fake_agent(tmp_path, CONFIG, response, lambda: run_cni("ADD", tmp_path))
    assert result == (status, output)
    head, _, body = request.partition(b"\r\n\r\n")
    assert head.startswith(b"POST /cni HTTP/1.0\r\n")
    assert f"Content-Length: {len(body)}".encode() in head
    assert body == f"CNI_COMMAND=ADD\n\n{CONFIG}".encode()


def test_netavark_request_is_forwarded_to_the_agent(tmp_path: Path) -> None:
    config = json.dumps({"network": {"options": {"weaveRuntimeDir": str(tmp_path)}}})
    good = b"200 OK\r\n\r\n{}"
    result, request = with_fake_agent(
        tmp_path, config, good, lambda: run(config, "setup", "/run/netns/n1", CNI_COMMAND="ADD")
    )
    assert result == (0, {})
    assert request.startswith(b"POST /netavark HTTP/1.0\r\n")
    assert request.partition(b"\r\n\r\n")[2] == f"COMMAND=setup\nNETNS=/run/netns/n1\n\n{config}".encode()
    bad = b'422 Unprocessable Entity\r\n\r\n{"error": "no"}'
    assert with_fake_agent(tmp_path, config, bad, lambda: run(config, "create"))[0] == (1, {"error": "no"})


def test_info_and_errors_are_printed_in_the_netavark_format(tmp_path: Path) -> None:
    assert run("", "info") == (0, {"version": "1.0.0", "api_version": "1.0.0"})
    status, output = run("", "--help")
    assert (status, "This plugin is run by Podman" in output["error"]) == (1, True)
    status, output = run("{}", "create", _CONTAINERS_USERNS_CONFIGURED="done", WEAVE_RUNTIME_DIR=str(tmp_path))
    assert (status, "rootless Podman" in output["error"]) == (1, True)
    unanswered = with_fake_agent(tmp_path, "{}", b"", lambda: run("{}", "create", WEAVE_RUNTIME_DIR=str(tmp_path)))[0]
    assert unanswered == (1, {"error": "weave: the agent did not respond to this request; see its log"})


def with_fake_agent(directory: Path, config: str, response: bytes, invoke: Callable[[], Any]) -> tuple[Any, bytes]:
    """Fake an agent that sends one response; return the result of `invoke` and the request that the agent received."""
    requests = []

    def serve() -> None:
        connection, _ = server.accept()
        with connection:
            data = b""
            while not data.endswith(config.encode()):
                data += connection.recv(65_536)
            requests.append(data)
            connection.sendall(b"HTTP/1.0 " + response if response else b"")

    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(directory / "control.sock"))
        server.listen()
        agent = threading.Thread(target=serve)
        agent.start()
        result = invoke()
        agent.join()
    (directory / "control.sock").unlink()
    return result, requests[0]


def test_binary_waits_for_an_agent_that_is_restarting(tmp_path: Path) -> None:
    results = []
    client = threading.Thread(target=lambda: results.append(run_cni("ADD", tmp_path)))
    client.start()
    # The old agent's socket file still exists, but nothing listens on it.
    with socket.socket(socket.AF_UNIX) as old:
        old.bind(str(tmp_path / "control.sock"))
    (tmp_path / "control.sock").unlink()
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "control.sock"))
        server.listen()
        connection, _ = server.accept()
        with connection:
            connection.recv(65_536)
            connection.sendall(b'HTTP/1.0 200 OK\r\n\r\n{"late": true}')
        client.join()
    assert results == [(0, {"late": True})]


def test_cni_status_needs_no_agent_once_the_host_is_marked_ready(tmp_path: Path) -> None:
    config, not_yet = '{"cniVersion": "1.1.0"}', b'422 Unprocessable Entity\r\n\r\n{"code": 50}'
    assert with_fake_agent(tmp_path, config, not_yet, lambda: run_cni("STATUS", tmp_path, config))[0] == (
        1,
        {"code": 50},
    )
    install.mark_ready(tmp_path)
    assert run_cni("STATUS", tmp_path, config) == (0, None)
