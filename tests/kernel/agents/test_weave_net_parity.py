"""Tests compatibility with Weave Net's commands, options and HTTP API against a real agent."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnp{os.getpid()}"
ONE = lab_file(
    NAME,
    "A",
    launch=(
        "--ipalloc-init",
        "consensus=1",
        "--no-discovery=true",
        "--no-fastdp=false",
        "--metrics-addr=127.0.0.1:6799",
    ),
    containers=("A.a1",),
)
PARITY = Path(__file__).parents[3] / "docs" / "reference" / "parity.md"
HTTP_CLIENT = """
import http.client, json, socket, sys
found = []
for where, method, path, body in json.load(sys.stdin):
    if where.startswith("/"):
        connection = http.client.HTTPConnection("weave")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(where)
    else:
        connection = http.client.HTTPConnection(where, timeout=20)
    headers = {"Content-Type": "application/x-www-form-urlencoded"} if body else {}
    connection.request(method, path, body or None, headers)
    answer = connection.getresponse()
    found.append((answer.status, answer.read().decode()))
print(json.dumps(found))
"""
HTTP, STATUS, METRICS = "127.0.0.1:6784", "127.0.0.1:6782", "127.0.0.1:6799"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(ONE) as lab:
        yield lab


def weave(lab: Lab, *args: str) -> tuple[int, str, str]:
    result = subprocess.run(
        lab.command("A", "weave", *args),
        env=lab.environment("A"),
        capture_output=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert b"\r" not in result.stdout + result.stderr
    return result.returncode, result.stdout.decode(), result.stderr.decode()


def send_requests(lab: Lab, *requests: tuple[str, str, str, str]) -> list[tuple[int, str]]:
    """Send (where, method, path, body) requests, and return the status and body of each response."""
    command = lab.command("A", "python3", "-c", HTTP_CLIENT)
    result = subprocess.run(command, input=json.dumps(requests), capture_output=True, text=True, timeout=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return [(status, text) for status, text in json.loads(result.stdout)]


def socket_of(lab: Lab) -> str:
    return str(lab_kernel.directory(NAME, "A") / "run" / "control.sock")


def test_attach_and_ps_print_weave_nets_output_and_warn_on_stderr(lab: Lab) -> None:
    path = str(lab.namespace("A", "a1").path)
    status, address, err = weave(lab, "attach", "net:10.33.0.0/16", "ip:10.2.1.1/24", "--no-multicast-route", path)
    assert (status, err) == (0, "")
    assert re.fullmatch(r"10\.33\.0\.\d+ 10\.2\.1\.1\n", address)
    assert "224.0.0.0/4" not in lab.run("A.a1", "ip", "route").stdout
    name = lab.namespace("A", "a1").name
    status, listed, err = weave(lab, "ps", path, "nobody")
    assert (status, err) == (0, "not attached on this host: nobody\n")
    assert re.fullmatch(rf"{path} [0-9a-f:]{{17}} 10\.2\.1\.1/24 10\.33\.0\.\d+/16\n", listed)
    assert re.search(rf"^{name} [0-9a-f:]{{17}} 10", weave(lab, "ps")[1], re.M)
    lab_kernel.ip("link", "add", "other", "type", "bridge", namespace=lab.namespace("A"))
    lab_kernel.ip("addr", "add", "10.8.0.1/16", "dev", "other", namespace=lab.namespace("A"))
    lab_kernel.ip("link", "set", "other", "up", namespace=lab.namespace("A"))
    warning = "Network 10.8.1.1/24 overlaps with existing route 10.8.0.0/16 on host\n"
    assert weave(lab, "attach", "10.8.1.1/24", path) == (0, "10.8.1.1\n", warning)
    assert weave(lab, "detach", "10.8.1.1/24", path) == (0, "10.8.1.1\n", "")
    assert weave(lab, "attach", "--rewrite-hosts", path)[::2] == (
        1,
        f"--rewrite-hosts works only with Docker containers, and {name} is not one\n",
    )


def test_http_port_serves_reads_and_refers_writes_to_the_unix_socket(lab: Lab) -> None:
    requests, root_only = [], []
    for line in PARITY.read_text().partition("\n## HTTP\n")[2].splitlines():
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        for method, path in re.findall(r"`(GET|POST|PUT|DELETE) (/\S*)`", cells[0]):
            filled = path.replace("{plen}", "24").replace("{ip}", "10.34.9.0").replace("{id}", "x")
            requests.append((HTTP, method, filled.replace("{container}", "x"), ""))
            root_only.append(cells[2].startswith("Root only"))
    assert len(requests) > 25, "the table was not found"
    for request, is_root_only, (status, text) in zip(requests, root_only, send_requests(lab, *requests), strict=True):
        if not is_root_only:
            assert status == 200 or request[2] in ("/proxyaddrs", "/dns-address", "/dns-address-port"), (request, text)
        else:
            assert (status, "curl --unix-socket" in text) == (403, True), (request, text)


def test_http_responses_have_weave_nets_status_codes_and_bodies(lab: Lab) -> None:
    control = socket_of(lab)
    responses = send_requests(
        lab,
        (control, "PUT", "/ip/x/10.34.0.9/16?check-alive=true", ""),
        (control, "GET", "/ip/x/10.34.0.0/16", ""),
        (control, "POST", "/ip/x/10.34.0.0/24", ""),
        (HTTP, "GET", "/ip", ""),
        (control, "PUT", "/ip/_/10.34.0.8/16", ""),
        (control, "DELETE", "/ip/10.34.0.8", ""),
        (control, "POST", "/ip/_", ""),
        (control, "DELETE", "/ip/x/10.34.7.7", ""),
        (control, "DELETE", "/ip/x", ""),
        (control, "DELETE", "/ip/x", ""),
        (control, "GET", "/ip/x/10.34.0.1/16", ""),
        (control, "GET", "/ring", ""),
        (control, "PUT", "/name/x/10.34.0.9", "fqdn=web.weave.local"),
        (control, "PUT", "/name/x/10.34.0.9?fqdn=elsewhere.example", ""),
        (HTTP, "GET", "/name", ""),
        (control, "DELETE", "/name/x?fqdn=web.weave.local", ""),
        (control, "POST", "/connect?peer=192.0.2.1", ""),
        (control, "POST", "/connect", "peer=a:b:c&peer=192.0.2.2"),
        (HTTP, "GET", "/status/targets", ""),
        (control, "POST", "/connect", "replace=true"),
        (HTTP, "GET", "/ipinfo/tracker", ""),
        (HTTP, "GET", "/ipinfo/defaultsubnet", ""),
        (HTTP, "GET", "/report?format=a&format=b", ""),
    )
    assert responses[0] == (204, "")
    assert responses[1] == (200, "10.34.0.9/16")
    assert responses[2][0] == 200
    owned = json.loads(responses[3][1])["owned"]
    assert {"containerid": "x", "addrs": [responses[2][1], "10.34.0.9/16"]} in owned
    assert responses[4:6] == [(204, ""), (204, "")]
    assert responses[6][0] == 400
    assert responses[7] == (400, "Unable to free: Free: address 10.34.7.7 not found for x\n")
    assert responses[8:10] == [(204, ""), (400, "Delete: no addresses for x\n")]
    assert responses[10][0] == 400
    assert responses[11:14] == [(200, ""), (204, ""), (204, "")]
    assert [entry["Hostname"] for entry in json.loads(responses[14][1])] == ["web.weave.local."]
    assert responses[15:17] == [(204, ""), (200, "")]
    assert responses[17] == (
        400,
        'invalid peer name "a:b:c", should be host[:port]\nthe other peers were added: 192.0.2.2\n',
    )
    assert responses[18][1].split() == ["192.0.2.1", "192.0.2.2"], "the valid peers must still be added"
    assert responses[19:21] == [(200, ""), (200, "\n")]
    assert responses[21:] == [(200, "10.32.0.0/12"), (400, "error: must supply one format parameter\n")]


def test_status_and_metrics_ports_serve_only_their_own_paths(lab: Lab) -> None:
    paths = ((STATUS, "/status"), (STATUS, "/report"), (STATUS, "/metrics"), (METRICS, "/metrics"), (HTTP, "/metrics"))
    closed = ((STATUS, "/domain"), (STATUS, "/ip"), (METRICS, "/status"))
    responses = send_requests(lab, *((server, "GET", path, "") for server, path in (*paths, *closed)))
    assert [status for status, _ in responses] == [200] * len(paths) + [404] * len(closed)
    assert "\n# TYPE weave_connections gauge\n" in responses[3][1]
    assert weave(lab, "report", "-f", "{{.Ready}} {{.VersionCheck.Enabled}}") == (0, "true false", "")


def test_attach_bridge_connects_docker0_to_the_weave_bridge(lab: Lab) -> None:
    assert weave(lab, "bridge-type") == (0, "bridged_fastdp\n", "")
    status, out, err = weave(lab, "docker-bridge-ip")
    assert (status, out) == (1, "")
    assert "docker0 has no IPv4 address" in err
    assert "docker0 is not a bridge: no such device" in weave(lab, "attach-bridge")[2]
    host = lab.namespace("A")
    lab_kernel.ip("link", "add", "docker0", "type", "bridge", namespace=host)
    lab_kernel.ip("addr", "add", "172.30.0.1/16", "dev", "docker0", namespace=host)
    lab_kernel.ip("link", "set", "docker0", "up", namespace=host)
    assert weave(lab, "docker-bridge-ip") == (0, "172.30.0.1", "")
    path = str(lab.namespace("A", "a1").path)
    assert weave(lab, "attach", "172.30.0.2/16", path)[0] == 0
    assert lab.run("A", "ping", "-c1", "-W1", "172.30.0.2").returncode != 0
    for _ in range(2):
        assert weave(lab, "attach-bridge")[:2] == (0, "")
    assert lab.run("A", "ping", "-c3", "-i0.2", "-W5", "172.30.0.2").returncode == 0
    assert "ethwe is not a bridge" in weave(lab, "attach-bridge", "ethwe")[2]
    assert "at most 7 characters" in weave(lab, "attach-bridge", "longname")[2]


def test_launch_returns_only_after_the_bridge_and_the_vxlan_device_exist(lab: Lab) -> None:
    assert weave(lab, "reset") == (0, "", "")
    # Without a DNS server, the launch has nothing else to wait for.
    result = lab.run("A", "sh", "-c", "weave launch --no-dns >&2 && ip -br link show up", timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    assert {"weave", "vxlan-6784"} <= {line.split()[0] for line in result.stdout.splitlines()}


def test_reset_removes_weave_devices_and_later_commands_report_that(lab: Lab) -> None:
    assert weave(lab, "setup")[:2] == (0, "")
    lab_kernel.ip("link", "add", "lan0", "type", "bridge", namespace=lab.namespace("A"))
    assert weave(lab, "attach-bridge", "lan0")[:2] == (0, "")
    assert "vethwebl" in lab.run("A", "ip", "-br", "link").stdout
    assert weave(lab, "reset") == (0, "", "")
    links = lab.run("A", "ip", "-br", "link").stdout
    assert not re.search("weave|vxlan|vethwe", links), links
    assert "lan0" in links
    assert weave(lab, "stop") == (0, "", "Weave is not running (ignore on Kubernetes).\n")
    status, out, err = weave(lab, "bridge-type")
    assert (status, out, err) == (1, "", "Weave bridge not found. Please run 'weave launch' and try again\n")
