"""End-to-end tests of the `weave` command, with real agents in network namespaces."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import LabError
from adapters.tools.lab.hosts import Lab
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnw{os.getpid()}"
TWO = lab_file(NAME, "AB", launch=consensus(2), containers=("A.a1", "A.a2", "B.b1"))
GREEDY = """
import os, socket
os.setgid(65534); os.setuid(65534)
silent = []
def call(port, text):
    connection = socket.socket()
    connection.settimeout(30)
    connection.connect(("127.0.0.1", port))
    connection.sendall(text.encode())
    return connection
for port in (6782, 6784):
    silent += [call(port, "GET /status HTTP/1.1\\r\\n"[:20 * (number % 2)]) for number in range(160)]
    template = "{{range$}}" * 6 + "{{or" + "%200" * 1200 + "}}" + "{{end}}" * 6
    silent.append(call(port, f"GET /report?format={template} HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n"))
    asking = call(port, "GET /status HTTP/1.1\\r\\nHost: localhost\\r\\n\\r\\n")
    print(asking.recv(100).split()[1].decode())
"""
"""A script in which a malicious local user holds idle HTTP connections and requests an expensive template."""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as lab:
        yield lab


def weave(lab: Lab, *args: str, host: str = "A") -> subprocess.CompletedProcess[str]:
    return lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)


def weave_ok(lab: Lab, *args: str, host: str = "A") -> str:
    result = weave(lab, *args, host=host)
    assert result.returncode == 0, result.stderr
    return result.stdout


def weave_fails(lab: Lab, *args: str, host: str = "A") -> str:
    result = weave(lab, *args, host=host)
    assert result.returncode == 1, f"{args}: {result.stdout}"
    assert result.stdout == ""
    return result.stderr


def path_of(lab: Lab, host: str, container: str) -> str:
    return str(lab.namespace(host, container).path)


def test_attach_is_idempotent_and_detach_removes_the_interface(lab: Lab) -> None:
    path = path_of(lab, "A", "a1")
    address = weave_ok(lab, "attach", path).strip()
    assert re.fullmatch(r"10\.\d+\.\d+\.\d+", address)
    assert weave_ok(lab, "attach", path).strip() == address
    assert weave_ok(lab, "attach", "10.47.1.7/12", path).strip() == "10.47.1.7"
    line = next(line for line in weave_ok(lab, "ps").splitlines() if ".a1 " in line)
    assert re.fullmatch(rf"\S+ [0-9a-f:]{{17}} {address}/12 10\.47\.1\.7/12", line)
    addresses = lab.run("A.a1", "ip", "-4", "addr", "show", "ethwe").stdout
    assert f"inet {address}/12" in addresses
    assert "inet 10.47.1.7/12" in addresses
    assert "224.0.0.0/4" in lab.run("A.a1", "ip", "route").stdout
    assert weave_ok(lab, "detach", path).split() == [address, "10.47.1.7"]
    assert lab.run("A.a1", "ip", "link", "show", "ethwe").returncode != 0
    assert ".a1 " not in weave_ok(lab, "ps")


def test_containers_on_two_hosts_reach_each_other(lab: Lab) -> None:
    weave_ok(lab, "attach", path_of(lab, "A", "a2"))
    address = weave_ok(lab, "attach", path_of(lab, "B", "b1"), host="B").strip()
    assert "3 received" in lab.run("A.a2", "ping", "-c3", "-i0.2", "-W2", "-q", address).stdout


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("attach", "10.32.0.1/99", "PATH"), "10.32.0.1/99"),
        (("attach", "net:10.2.3.2/30", "PATH"), "bits after network prefix are not all zero"),
        (("attach", "net:192.168.0.0/24", "PATH"), "out of bounds"),
        (("attach", "net:10.32.0.0/31", "PATH"), "smaller than minimum size"),
        (("attach", "/run/netns/there-is-none"), "there is no network namespace"),
        (("attach", "/proc/self/ns/net"), "host network namespace"),
        (("attach", "no-such-container"), "no-such-container"),
        (("detach", "PATH"), "has no interface"),
        (("connect", "no-such-host.invalid"), "no-such-host.invalid"),
        (("connect", "host:port"), "should be host[:port]"),
        (("status", "nonsense"), "Invalid 'weave status' sub-command: nonsense"),
        (("report", "-f", "{{.Nonsense}}"), "can't evaluate field Nonsense"),
        (("report", "-f", "{{range}"), "unclosed action"),
        (("nonsense",), "Unknown weave command 'nonsense'"),
        (("attach",), "Usage"),
        (("run", "x"), "has been removed"),
    ],
)
def test_invalid_command_prints_an_error_and_changes_nothing(lab: Lab, args: tuple[str, ...], message: str) -> None:
    before = weave_ok(lab, "ps"), weave_ok(lab, "status", "targets")
    path = path_of(lab, "A", "a1")
    assert message in weave_fails(lab, *(path if arg == "PATH" else arg for arg in args))
    assert (weave_ok(lab, "ps"), weave_ok(lab, "status", "targets")) == before


def test_status_and_report_keep_the_formats_that_scripts_parse(lab: Lab) -> None:
    eventually(lambda: "established" in weave_ok(lab, "status", "connections"))
    text = weave_ok(lab, "status")
    assert text.startswith("\n        Version: ")
    assert re.search(r"(?<= Name: ).*\(A\)", text)
    assert "Service: ipam" in text
    connections = weave_ok(lab, "status", "connections")
    assert re.search(r"^(<-|->) \S+ +established +unencrypted fastdp \S+\(B\) ", connections, re.M)
    assert re.search(r"^[0-9a-f:]{17}\(A\)\n   (<-|->) ", weave_ok(lab, "status", "peers"), re.M)
    assert re.search(r"^\S+\(A\) +\d+ IPs \(\d\d\.\d% of total\) \(\d+ active\)", weave_ok(lab, "status", "ipam"), re.M)
    assert weave_ok(lab, "report", "-f", "{{.Router.NickName}} {{len .Router.Peers}}") == "A 2"
    assert json.loads(weave_ok(lab, "report"))["IPAM"]["Range"] == "10.32.0.0/12"


def test_loopback_http_api_allows_reads_and_forbids_changes(lab: Lab) -> None:
    host = lab.namespace("A")

    def fetch(method: str, path: str, port: int = 6784) -> str:
        program = (
            "import sys, urllib.request as u\n"
            f"data = b'peer=10.9.9.9' if '{method}' == 'POST' else None\n"
            f"r = u.Request('http://127.0.0.1:{port}{path}', method='{method}', data=data)\n"
            "try: print(u.urlopen(r, timeout=5).read().decode())\n"
            "except u.HTTPError as e: print('status', e.code)\n"
        )
        result = subprocess.run(
            ("nsenter", f"--net={host.path}", "python3", "-c", program), capture_output=True, text=True, check=True
        )
        return result.stdout

    assert "Service: router" in fetch("GET", "/status")
    assert "established" in fetch("GET", "/status/connections")
    assert fetch("GET", "/report?format=%7B%7B.Router.NickName%7D%7D") == "A\n"
    assert "weave_connections{" in fetch("GET", "/metrics", 6782)
    for path in ("/connect", "/attach", "/stop", "/ip/x"):
        assert fetch("POST", path) == "status 403\n", path
    assert (lab_kernel.directory(NAME, "A") / "run" / "control.sock").stat().st_mode & 0o777 == 0o600


def test_garbage_on_the_control_port_closes_that_connection_only(lab: Lab) -> None:
    before = weave_ok(lab, "status", "peers")
    address = lab.address("A", "B")
    program = (
        f"import socket; s = socket.create_connection(('{address}', 6783)); "
        "s.sendall(b'GET / HTTP/1.1\\r\\n\\r\\n'); s.recv(65536); s.recv(65536)"
    )
    lab.run("B", "python3", "-c", program, timeout_s=20)
    eventually(lambda: "handshake failed: not the weavenet protocol" in weave_ok(lab, "status", "connections"))
    assert weave_ok(lab, "status", "peers") == before


def test_unprivileged_local_user_cannot_exhaust_the_http_api(lab: Lab) -> None:
    result = lab.run("A", sys.executable, "-c", GREEDY, timeout_s=TIMEOUT_S)
    assert result.stdout.split() == ["200", "200"], result.stderr
    assert "Service: router" in weave_ok(lab, "status")
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
    assert pid is not None
    assert len(os.listdir(f"/proc/{pid}/fd")) < 500


def test_second_launch_fails_with_already_running(lab: Lab) -> None:
    with pytest.raises(LabError, match="already running"):
        lab.launch("A")
    result = weave(lab, "launch")
    assert result.returncode == 3


def test_killed_agent_restores_attachments_and_connections_on_relaunch(lab: Lab) -> None:
    before = weave_ok(lab, "ps")
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))
    assert "weave is not running" in weave_fails(lab, "status")
    lab.launch("A")
    assert weave_ok(lab, "ps") == before
    eventually(lambda: "established" in weave_ok(lab, "status", "connections"))


def test_forget_keeps_the_connection_but_stops_reconnecting(lab: Lab) -> None:
    peer_address = lab.address("A", "B")
    eventually(lambda: "established" in weave_ok(lab, "status", "connections", host="B"))
    weave_ok(lab, "forget", peer_address, host="B")
    assert "established" in weave_ok(lab, "status", "connections", host="B")
    weave_ok(lab, "stop")
    eventually(lambda: weave_ok(lab, "status", "connections", host="B") == "")
    weave_ok(lab, "connect", peer_address, host="B")
    assert f"-> {peer_address}:6783 " in weave_ok(lab, "status", "connections", host="B")


def test_launch_fails_while_the_control_port_is_in_use(lab: Lab) -> None:
    weave_ok(lab, "stop")
    host = lab.namespace("A")
    holder = subprocess.Popen(
        (
            "nsenter",
            f"--net={host.path}",
            "python3",
            "-c",
            "import socket,time; s=socket.create_server(('',6783)); print('up', flush=True); time.sleep(60)",
        ),
        stdout=subprocess.PIPE,
        text=True,
    )
    assert holder.stdout is not None
    holder.stdout.readline()
    try:
        with pytest.raises(LabError, match=r"TCP.*6783.*in use"):
            lab.launch("A")
    finally:
        holder.kill()
        holder.wait()
    lab.launch("A")


def test_a_range_that_overlaps_a_route_is_refused_at_the_first_launch_only(lab: Lab, tmp_path: Path) -> None:
    weave_ok(lab, "stop")
    lab_kernel.ip("route", "add", "10.33.0.0/16", "via", lab.address("B", "A"), namespace=lab.namespace("A"))
    try:
        result = weave(lab, "launch", "--data-dir", str(tmp_path))
        assert result.returncode == 1
        assert "overlaps with existing route on host" in result.stderr
        lab.launch("A")
    finally:
        lab_kernel.ip("route", "del", "10.33.0.0/16", namespace=lab.namespace("A"))


def test_stopping_leaves_the_kernel_forwarding_and_reset_removes_everything(lab: Lab) -> None:
    address = weave_ok(lab, "ps", host="B").splitlines()[-1].split()[-1].split("/")[0]
    # The agent has only just been launched, so wait for connectivity before checking that it outlasts `stop`.
    eventually(lambda: "1 received" in lab.run("A.a2", "ping", "-c1", "-W1", "-q", address).stdout)
    weave_ok(lab, "stop")
    assert "3 received" in lab.run("A.a2", "ping", "-c3", "-i0.2", "-W2", "-q", address).stdout
    lab.launch("A")
    # The agent hands over its blocks only after it has synchronised with the other host.
    weave_ok(lab, "prime")
    data = lab_kernel.directory(NAME, "A") / "data"
    (data / "journal.db.corrupt-1").write_bytes(b"set aside")
    weave_ok(lab, "reset")
    links = lab.run("A", "ip", "-brief", "link").stdout
    assert not re.search("weave|vxlan|vethwepl", links)
    assert not (data / "journal.db").exists()
    assert not (data / "journal.db.corrupt-1").exists()
    owners = weave_ok(lab, "status", "ipam", host="B")
    assert re.search(r"1048576 IPs \(100\.0% of total\)", owners), "the other host must inherit the range"
    weave_ok(lab, "reset")
