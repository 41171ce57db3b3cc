"""Tests the arm64 package on an emulated Debian 12 machine, in an encrypted network with an x86-64 machine."""

import json
from collections.abc import Iterator
from pathlib import Path

import apt_repository
import debian_package
import pytest
from architectures import AMD64, ARM64

from tests.machines.checks import Hosts, count_packets, join_command, start_web_servers, wait_for_encrypted_traffic
from tests.machines.debian_image import debian_image
from tests.machines.virtual_machine import PAGE, virtual_machines, why_unavailable

WHY_NOT = why_unavailable()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)

INSTALL = """
echo 'deb [trusted=yes] copy:/srv ./' >/etc/apt/sources.list.d/weavenet.list
apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y weavenet
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """An x86-64 and an arm64 machine, which have installed their packages from one apt repository."""
    architectures, repository = (AMD64, ARM64), tmp_path_factory.mktemp("repository")
    for architecture in architectures:
        debian_package.build(repository, architecture)
    apt_repository.write_index(repository)
    with virtual_machines(*(debian_image("bookworm", architecture=each) for each in architectures)) as machines:
        for machine in machines:
            machine.import_stand_in_images()
            for file in repository.iterdir():
                machine.upload(file, f"/srv/{file.name}")
            machine.run(INSTALL)
        x86, arm = machines
        arm.run(join_command(x86.run("weave launch --secure 2>&1")))
        start_web_servers(machines)
        yield machines


def transfer_large_files(hosts: Hosts, capture: Path) -> None:
    """Download a file of many TCP segments in each direction, and check that it arrives intact and encrypted."""
    with hosts[0].capture(capture):
        for server, client in (hosts, reversed(hosts)):
            create = "cat /www/index.html /bin/busybox >/www/large; busybox md5sum </www/large"
            expected = server.run(f"docker exec on-{server.name} sh -c '{create}'")
            download = f"docker exec on-{client.name} wget -qO- http://on-{server.name}/large | md5sum"
            assert client.run(download) == expected
    assert PAGE.encode() not in capture.read_bytes()
    assert count_packets(capture, "udp port 6784") == 0, "VXLAN was sent in plaintext"


def test_apt_installs_the_intact_package_of_each_architecture(hosts: Hosts) -> None:
    for host, architecture in zip(hosts, (AMD64, ARM64), strict=True):
        assert host.run("uname -m") == architecture.machine
        assert host.run("dpkg-query -W -f '${Architecture}' weavenet") == architecture.name
        assert host.run("dpkg --verify weavenet") == ""


def test_the_cni_plugin_runs_on_arm64(hosts: Hosts) -> None:
    hosts[1].run("weave setup-cni")
    response = hosts[1].run('echo \'{"cniVersion": "1.0.0"}\' | CNI_COMMAND=VERSION /opt/cni/bin/weave-net')
    assert "1.0.0" in json.loads(response)["supportedVersions"]


def test_the_architectures_exchange_traffic_in_esp(hosts: Hosts, tmp_path: Path) -> None:
    wait_for_encrypted_traffic(hosts)
    transfer_large_files(hosts, tmp_path / "capture.pcap")
    assert count_packets(tmp_path / "capture.pcap", "ip proto 50") > 1000


def test_the_architectures_exchange_traffic_in_the_sleeve_if_esp_is_blocked(hosts: Hosts, tmp_path: Path) -> None:
    wait_for_encrypted_traffic(hosts)
    chain = "chain input { type filter hook input priority 0; ip protocol esp drop; }"
    hosts[0].run(f"echo 'table ip block-esp {{ {chain}; }}' | nft -f -")
    try:
        wait_for_encrypted_traffic(hosts, "sleeve")
        transfer_large_files(hosts, tmp_path / "capture.pcap")
        assert hosts[1].run("grep -l ordinary_frames-aarch64 /proc/[0-9]*/maps || true"), "the C code is not in use"
    finally:
        hosts[0].run("nft delete table ip block-esp")
