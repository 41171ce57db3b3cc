"""Tests the container image and the `weave` script on Debian 11, whose SQLite is too old for the package."""

import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.docker.versions.newest_docker import ADDRESSES, create_linked_namespaces
from tests.support import debian_root
from tests.support.busybox import IMAGE, busybox_image
from tests.support.download_cache import UnavailableError
from tests.support.root_host import CHECKOUT, PRODUCT, RootHost
from tests.support.waiting import eventually

UNTESTED = "THE SCRIPT FOR OLDER SYSTEMS IS NOT TESTED"
WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"{UNTESTED}: {WHY_NOT}")
PACKAGES = (
    *("base-passwd", "coreutils", "dash", "grep", "libc-bin", "mount", "tar", "util-linux"),
    *("docker.io", "iproute2", "python3-minimal"),
)
INSTALL = ("sh", f"{PRODUCT}/weave", "install")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[RootHost]]:
    """Two hosts with Docker, connected by a veth pair, that have only the output of `make image`."""
    try:
        root = debian_root.root("bullseye", PACKAGES)
    except UnavailableError as error:
        pytest.skip(f"{UNTESTED}: {error}")
    subprocess.run((sys.executable, CHECKOUT / "packaging/image.py"), check=True)
    names, empty = [f"wno{os.getpid()}{letter}" for letter in "ab"], tmp_path_factory.mktemp("nothing")
    machines: list[RootHost] = []
    try:
        create_linked_namespaces(*names)
        for name in names:
            machines.append(RootHost(name, root, empty, tmp_path_factory.mktemp(name), CHECKOUT / "build"))
            machines[-1]("rm", "/usr/local/bin/weave")
            machines[-1].spawn("dockerd", log=tmp_path_factory.getbasetemp() / f"{name}.log")
        yield machines
    finally:
        for host in machines:
            host.power_off()
        for name in names:
            subprocess.run(("ip", "netns", "delete", name), check=False)


def test_script_reports_a_missing_installation_or_an_invalid_image(hosts: list[RootHost]) -> None:
    assert "is not installed" in hosts[0].try_run(f"{PRODUCT}/weave", "status").stderr
    for file in ("/nothing.tar", "/etc/passwd"):
        result = hosts[0].try_run(*INSTALL, file)
        assert (result.returncode, f"{file} is not the image" in result.stderr) == (1, True)


def test_script_leaves_the_command_of_weave_net_in_force(hosts: list[RootHost]) -> None:
    host = hosts[0]
    host("rm", "-f", "/usr/local/bin/weave")
    host("sh", "-c", "printf 'SCRIPT_VERSION=2.8.1\\necho old' >/usr/local/bin/weave; chmod +x /usr/local/bin/weave")
    try:
        assert "/usr/local/lib/weavenet/weave import" in host(*INSTALL)
        assert host("sh", "/usr/local/bin/weave").strip() == "old"
        assert "Migrate this host" in host("/usr/local/lib/weavenet/weave", "help", "import")
    finally:
        host("rm", "/usr/local/bin/weave")


def test_containers_reach_each_other_by_name_before_and_after_an_upgrade(hosts: list[RootHost]) -> None:
    host_a, host_b = hosts
    assert host_a("python3", "-V").startswith("Python 3.9.")
    for host, other in zip(hosts, reversed(ADDRESSES), strict=True):
        host(*INSTALL)
        eventually(lambda host=host: host.try_run("docker", "version").returncode == 0)
        host("docker", "import", "-", IMAGE, data=busybox_image())
        host("weave", "launch", "--password", "correct horse", other)
    host_a("sh", "-c", f"eval $(weave env); docker run -d --name web {IMAGE} sleep 1000")
    ping = ("sh", "-c", f"eval $(weave env); docker run --rm {IMAGE} ping -c1 -W2 web")
    eventually(lambda: host_b.try_run(*ping).returncode == 0)
    host_a(*INSTALL)
    host_a("env", "WEAVE_PASSWORD=correct horse", "weave", "upgrade")
    eventually(lambda: host_b.try_run(*ping).returncode == 0)
    assert host_a("weave", "expose").startswith("10."), "the image provides the nft that the host lacks"
