"""Tests migration from Weave Net: running containers keep their interfaces, IP addresses and DNS names."""

import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.kernel.ifnames_and_macs import host_ifname
from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as requirements
from tests.support.labs import lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("a whole migration from Weave Net"), *requirements]
ONE = lab_file(f"{NAME}i", "A", launch=None)
REPORT = Path(__file__).parent / "weave_net" / "report.json"
PEER = "8a:3e:3e:3e:3e:3e"
WEAVE_NET_DEVICES = (
    f"link add weave address {PEER} type bridge",
    "link set weave up",
    "link add vethwe-bridge type veth peer name vethwe-datapath",
    "link set vethwe-bridge master weave up",
    "link add vxlan-6784 type vxlan external dstport 6784",
)
"""The devices that Weave Net's bridged fastdp mode leaves behind, except for the datapath device itself."""
VETH_COMMANDS = (
    "link add vethwepl{pid} mtu 1376 type veth peer name vethwepg{pid} mtu 1376",
    "link set vethwepl{pid} master weave up",
    "link set vethwepg{pid} netns {pid} name ethwe",
)
CONTAINER_COMMANDS = ("addr add {cidr} brd + dev ethwe", "link set ethwe up", "route add 224.0.0.0/4 dev ethwe")


class WeaveNetHost(Docker):
    """A host in the state in which Weave Net leaves it."""

    def ip(self, line: str, pid: str = "") -> None:
        args = ("ip", *line.split())
        command = ("nsenter", f"--net=/proc/{pid}/ns/net", "--", *args) if pid else self.lab.command(self.host, *args)
        subprocess.run(command, check=True)

    def attach_as_weave_net(self, name: str, cidr: str) -> tuple[str, str]:
        """Return a container's id and its line of `weave ps`."""
        pid = self("inspect", "-f", "{{.State.Pid}}", name)
        for line in VETH_COMMANDS:
            self.ip(line.format(pid=pid))
        for line in CONTAINER_COMMANDS:
            self.ip(line.format(cidr=cidr), pid)
        container = self("inspect", "-f", "{{.Id}}", name)
        mac = self("exec", name, "cat", "/sys/class/net/ethwe/address")
        return container, f"{container[:12]} {mac} {cidr}\n"


@pytest.fixture(scope="module")
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WeaveNetHost]:
    with quiet_lab(ONE) as lab:
        daemon = WeaveNetHost(lab, "A", tmp_path_factory.mktemp("import"))
        try:
            yield daemon
        finally:
            daemon.end()
            daemon.weave("stop")


def test_import_keeps_interfaces_addresses_and_connections_of_running_containers(
    docker: WeaveNetHost, tmp_path: Path
) -> None:
    for line in WEAVE_NET_DEVICES:
        docker.ip(line)
    docker("run", "-d", "--net=none", "--name", "web", "-h", "web.weave.local", IMAGE, "sleep", "1000")
    docker("run", "-d", "--net=none", "--name", "db", IMAGE, "busybox", "nc", "-ll", "-p", "80", "-e", "cat")
    web, first = docker.attach_as_weave_net("web", "10.32.0.5/12")
    db, second = docker.attach_as_weave_net("db", "10.32.0.9/12")
    # Weave Net prints a line for each container, even if two share an interface.
    side = docker("run", "-d", "--net=container:web", "--name", "side", IMAGE, "sleep", "1000")
    third = first.replace(web[:12], side[:12])
    report, ps = tmp_path / "report.json", tmp_path / "ps"
    report.write_text(REPORT.read_text().replace("@DB@", db[:12]))
    ps.write_text(f"weave:expose {PEER} 10.47.255.254/12\r\n{first}{second}{third}0123456789ab {PEER} 10.32.0.3/12\n")
    index = docker("exec", "web", "cat", "/sys/class/net/ethwe/ifindex")
    # The timeout keeps the test from hanging if the connection is lost.
    netcat = ("timeout", str(TIMEOUT_S), "docker", "-H", docker.direct, "exec", "-i", "web")
    netcat += ("busybox", "nc", "10.32.0.9", "80")
    with subprocess.Popen(netcat, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        assert client.stdin is not None
        assert client.stdout is not None
        client.stdin.write(b"before\n")
        client.stdin.flush()
        assert client.stdout.readline() == b"before\n"

        dry_run = docker.weave("import", "--dry-run", str(report), str(ps))
        assert "would be taken over" in dry_run.stderr
        conflicting = host_ifname(web, "ethwe")
        docker.ip(f"link add {conflicting} type bridge")
        failed = docker.weave("import", str(report), str(ps))
        assert re.search(rf"^{web[:12]} 10.32.0.5/12: not taken over, .*{conflicting}", failed.stderr, re.M), (
            failed.stderr
        )
        client.stdin.write(b"between\n")
        client.stdin.flush()
        assert client.stdout.readline() == b"between\n", "a failed takeover is rolled back"
        assert docker("exec", "web", "cat", "/sys/class/net/ethwe/address") == first.split()[1]
        docker.ip(f"link del {conflicting}")
        result = docker.weave("import", str(report), str(ps))
        assert result.returncode == 1, "one container no longer exists"
        assert re.search(r"^0123456789ab 10.32.0.3/12: not taken over", result.stderr, re.M)
        assert "weave expose 10.47.255.254/12" in result.stderr
        again = docker.weave("import", str(report), str(ps))
        assert again.stdout == result.stdout, "the import is idempotent"
        launch, rest = shlex.split(result.stdout)[1:2], shlex.split(result.stdout)[2:]
        assert rest[:4] == ["--name", PEER, "--nickname", "nicknamington"]
        options = ("--dns-listen-address", "127.0.0.1", "--docker-api", docker.direct)
        launched = docker.weave(*launch, *options, *rest)
        assert launched.returncode == 0, launched.stderr

        eventually(lambda: len(docker.weave("ps").stdout.splitlines()) == 3)
        client.stdin.write(b"after\n")
        client.stdin.flush()
        assert client.stdout.readline() == b"after\n", "the connection has survived"
        client.stdin.close()
    ps_output = docker.weave("ps").stdout
    assert re.search(rf"^{web[:12]} [0-9a-f:]+ 10.32.0.5/12$", ps_output, re.M), ps_output
    assert re.search(rf"^{db[:12]} [0-9a-f:]+ 10.32.0.9/12$", ps_output, re.M), ps_output
    assert docker("exec", "web", "cat", "/sys/class/net/ethwe/ifindex") == index, "it is the same interface"
    assert docker.weave("attach", "web").stdout == "10.32.0.5\n", "it keeps its address"
    docker("run", "-d", "--net=none", "--name", "new", IMAGE, "sleep", "1000")
    assert docker.weave("attach", "new").stdout.strip() not in ("10.32.0.5", "10.32.0.9", "")
    docker.weave("import", "--names", str(report))
    names = {entry["Hostname"] for entry in json.loads(docker.weave("report", "-f", "{{json .DNS.Entries}}").stdout)}
    assert {"db.weave.local.", "printer.weave.local.", "web.weave.local."} <= names
    assert "gone.weave.local." not in names
    refused = docker.weave("import", str(report), str(ps))
    assert "run 'weave stop' first" in refused.stderr
    assert "would be taken over" in docker.weave("import", "--dry-run", str(report), str(ps)).stderr
    docker("rm", "-f", "side", "web")
    eventually(lambda: "10.32.0.5/12" not in docker.weave("ps").stdout)
