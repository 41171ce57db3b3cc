"""Tests the Debian package on Debian 12 and Debian 13 virtual machines: the README's commands, ESP and reboots.

These are the only tests with a distribution's kernel and modules, AppArmor, and systemd as the machine's PID 1.
"""

from collections.abc import Iterator
from pathlib import Path

import debian_package
import pytest
from architectures import AMD64

from tests.machines.checks import (
    Hosts,
    count_packets,
    join_command,
    start_web_servers,
    wait_for_encrypted_traffic,
    wait_for_output,
)
from tests.machines.debian_image import debian_image
from tests.machines.virtual_machine import PAGE, virtual_machines, why_unavailable

WHY_NOT = why_unavailable()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)

README = Path(__file__).parents[2] / "README.md"
INSTALL = "apt update && apt install -y ./weavenet_*.deb"
LAUNCH = "weave launch --secure"
RUN_WEB = "docker run -d --net=weave --name web nginx"
PING_WEB = "docker run --rm --net=weave alpine ping -c 3 web"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Two machines on which README's commands have installed the package, launched a network and started `web`."""
    package = debian_package.build(tmp_path_factory.mktemp("package"), AMD64)
    with virtual_machines(debian_image("bookworm"), debian_image("trixie")) as machines:
        for machine in machines:
            machine.import_stand_in_images()
            machine.upload(package)
            machine.run(f"export DEBIAN_FRONTEND=noninteractive; {INSTALL}")
        host1, host2 = machines
        output = host1.run(f"{LAUNCH} 2>&1")
        host2.run(join_command(output))
        # Under emulation, the plugin starts more slowly than `weave launch` waits for it.
        for machine in machines:
            wait_for_output(machine, "docker network ls", "weavemesh")
        host1.run(RUN_WEB)
        yield machines


@pytest.fixture(scope="module")
def services(hosts: Hosts) -> None:
    """A web server on each host, `on-host1` and `on-host2`, that Docker restarts after a reboot."""
    start_web_servers(hosts)


@pytest.mark.parametrize("command", [INSTALL, LAUNCH, RUN_WEB, PING_WEB])
def test_the_commands_are_those_of_the_readme(command: str) -> None:
    assert command in README.read_text("utf-8")


def test_a_container_reaches_one_on_the_other_host_by_name(hosts: Hosts) -> None:
    # Emulated machines need longer to connect than a person needs to type the next command.
    wait_for_output(hosts[1], "weave status connections", "established")
    wait_for_output(hosts[1], "weave dns-lookup web", r"10\.")
    assert "64 bytes from 10." in hosts[1].run(PING_WEB)


def test_the_agent_runs_as_a_systemd_unit_beside_apparmor(hosts: Hosts) -> None:
    for host in hosts:
        assert host.run("systemctl is-active weave") == "active"
        assert host.run("cat /sys/module/apparmor/parameters/enabled") == "Y"


@pytest.mark.usefixtures("services")
def test_container_traffic_is_carried_in_esp(hosts: Hosts, tmp_path: Path) -> None:
    wait_for_encrypted_traffic(hosts)
    capture = tmp_path / "capture.pcap"
    with hosts[0].capture(capture):
        assert hosts[1].run("docker exec on-host2 wget -qO- http://on-host1/") == PAGE
    assert count_packets(capture, "ip proto 50") > 0
    assert count_packets(capture, "udp port 6784") == 0, "VXLAN was sent in plaintext"
    assert PAGE.encode() not in capture.read_bytes()
    for host in hosts:
        assert "proto esp" in host.run("ip xfrm state")


@pytest.mark.usefixtures("services")
@pytest.mark.parametrize("index", [0, 1], ids=["debian-12", "debian-13"])
def test_the_network_and_its_containers_return_after_a_reboot(hosts: Hosts, index: int) -> None:
    hosts[index].reboot()
    wait_for_encrypted_traffic(hosts)
