"""Runs the commands of `multicast.md` with real Cyclone DDS and Avahi on two hosts."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS, run_page
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.machines import Machines, Shell
from tests.support import debian_root
from tests.support.download_cache import UnavailableError

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
PAGE = DOCS / "how-to" / "multicast.md"
MDNS = Path(__file__).parent / "recipes" / "mdns.md"
MAINTAINER_SCRIPTS = """
mkdir -p /run
echo avahi:x:100:100::/run/avahi-daemon:/bin/false >>/etc/passwd; echo avahi:x:100: >>/etc/group
echo "hosts: files mdns4_minimal [NOTFOUND=return] dns" >/etc/nsswitch.conf
"""
"""What installing the packages would have done."""


@pytest.fixture(scope="module")
def host2(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """The second of two hosts on which all commands of the page have run."""
    try:
        root = debian_root.multicast_tools()
    except UnavailableError as error:
        pytest.skip(f"CYCLONE DDS AND AVAHI ARE NOT TESTED: {error}")
    image = subprocess.check_output(("tar", "-cC", root, "."))
    machines = Machines(tmp_path_factory.mktemp("machines"), f"wnc{os.getpid()}")
    with ExitStack() as stack:
        stack.callback(machines.end)
        machines.start()
        shells = {host: stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2")}
        for host, shell in shells.items():
            machines.need_docker(host)
            machines.add_image(host, "unpacked", image)
            shell.run(f"docker run --net=none --name setup unpacked sh -c '{MAINTAINER_SCRIPTS}'")
            shell.run("docker commit setup tools")
        run_page(PAGE, shells)
        run_page(MDNS, shells)
        yield shells["host2"]


def test_container_names_resolve_beside_mdns(host2: Shell) -> None:
    names = ("printer", "printer.weave.local", "printer.local")
    addresses = {host2.run(f"docker exec laptop getent hosts {name}").split()[0] for name in names}
    assert addresses == {host2.run("weave dns-lookup printer")}


def test_dds_subscriber_on_dockers_interface_does_not_find_the_publisher(host2: Shell) -> None:
    """So the page's subscriber has found it through the overlay, and the page's advice is needed."""
    subscriber = 'docker run --rm --net=weave -e CYCLONEDDS_URI="${CYCLONEDDS_URI/ethwe0/eth0}" tools ddsperf'
    assert "too few matching participants" in host2.run(f"! {subscriber} -D 3 -Q minmatch:1 sub")
