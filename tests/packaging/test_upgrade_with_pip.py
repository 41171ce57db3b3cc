"""An installation by pip on Debian 12's Python goes to this version and back, by the commands in the changelog."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import architectures
import pytest
import release

from core.version import VERSION
from tests.docker.systemd_agent import NEIGHBOUR, NO_DOCKER, PASSWORD, PEER
from tests.docker.systemd_agent import host as host
from tests.docker.systemd_host import NEEDS, SystemdHost, eventually
from tests.kernel.packets_each_ms import Pings
from tests.packaging.lookups import Lookups
from tests.support.released_builds import DEBIAN_PYTHON, Environment, released_environment
from tests.support.releases import PREVIOUS, PREVIOUS_VERSION, ROOT

pytestmark = [*NEEDS, pytest.mark.nightly("CI upgrades the Debian package")]
SECTION = "### Move an installation by pip to Python 3.15"
OLD, NEW = "/opt/weave", "/opt/weave-3.15"
PRIVATE_OPT = """
mkdir /run/upper /run/work
mount -t overlay overlay -o lowerdir=/opt,upperdir=/run/upper,workdir=/run/work /opt
"""
NETWORK = f"""
for name in neighbour near far; do ip netns add $name; done
ip link add eth0 up type veth peer name eth0 netns neighbour
ip address add 198.18.0.1/24 dev eth0
ip -n neighbour address add {PEER}/24 dev eth0
for link in lo eth0; do ip -n neighbour link set $link up; done
"""


@pytest.fixture
def previous() -> Environment:
    return released_environment(PREVIOUS)


@pytest.fixture
def wheels(tmp_path: Path) -> Path:
    """Return a directory with the wheels of this version and its libraries, because the host has no internet."""
    wheels = tmp_path / "wheels"
    release.make_wheel(wheels, architectures.native())
    options = ("--quiet", "--constraint", ROOT / "constraints.txt", "--dest", wheels)
    subprocess.run((sys.executable, "-m", "pip", "download", *options, *wheels.iterdir()), check=True)
    return wheels


def blocks_of_changelog() -> list[list[str]]:
    """Return the lines of each command block in `SECTION`."""
    section = (ROOT / "CHANGELOG.md").read_text().partition(SECTION)[2].partition("\n##")[0]
    return [block.splitlines() for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


def shell(host: SystemdHost, wheels: Path, *lines: str) -> str:
    offline = ("PIP_NO_INDEX=1", f"PIP_FIND_LINKS={wheels}")
    return host(*offline, "sh", "-ec", "\n".join((f"cd {wheels}", *lines)))


def install_previous(host: SystemdHost, previous: Environment) -> None:
    """Follow the manual of that release."""
    shell(
        host,
        previous.wheels,
        PRIVATE_OPT,
        f"{DEBIAN_PYTHON} -m venv --clear {OLD}",
        f"{OLD}/bin/pip install weavenet=={PREVIOUS_VERSION}",
        f"ln -sf {OLD}/bin/weave /usr/local/bin/",
        f"cp {OLD}/lib/systemd/system/weave.service /etc/systemd/system/",
        "systemctl daemon-reload",
    )


def start_network(host: SystemdHost, previous: Environment) -> str:
    """Launch the host and a peer with one container each, and return the address of the peer's."""
    host("sh", "-ec", NETWORK)
    peer = (*NEIGHBOUR, str(previous.programs / "weave"))
    host("weave", "launch", *NO_DOCKER, "--password", PASSWORD)
    host(*peer, "launch", "--name=7e:00:00:00:0f:02", "--docker-api=", "--password", PASSWORD, "198.18.0.1")
    host("weave", "attach", "/run/netns/near")
    address = host(*peer, "attach", "/run/netns/far")
    host(*peer, "dns-add", "/run/netns/far", "-h", "far.weave.local")
    eventually(lambda: host.succeeds("ip", "netns", "exec", "near", "ping", "-c1", "-W1", address))
    eventually(lambda: host.run("weave", "dns-lookup", "far") == address)
    return address


def state_of(host: SystemdHost) -> list[object]:
    router = json.loads(host("weave", "report"))["Router"]
    return [router["Name"], router["Encryption"], host("weave", "ps"), host("weave", "status", "dns")]


def environments_in_use(host: SystemdHost) -> set[str]:
    """Return the virtual environments of the unit's agent and its helper processes."""
    processes = [f"/proc/{host.pid}/root/proc/{host.agent()}", *(f"/proc/{pid}" for pid in host.processes())]
    assert len(processes) > 1
    return {Path(process, "cmdline").read_text().partition("/bin/")[0] for process in processes}


def test_steps_of_the_changelog_lose_nothing(previous: Environment, wheels: Path, host: SystemdHost) -> None:
    (*install, upgrade), step_back, clean_up = blocks_of_changelog()
    install_previous(host, previous)
    host("ln", "-s", str(Path(sys.executable).resolve()), "/usr/local/bin/python3.15")
    address = start_network(host, previous)
    before, agent = state_of(host), host.agent()

    pings = Pings(f"/proc/{host.pid}/root/run/netns/near", address, interval_s=0.01)
    lookups = Lookups(f"/proc/{host.pid}/ns/net", "127.0.0.1", "far.weave.local")
    with ExitStack() as stack:
        for stream in (pings, lookups):
            stream.begin()
            stack.callback(stream.end)
        shell(host, wheels, *install)
        assert (host.agent(), environments_in_use(host)) == (agent, {OLD})
        for lines, version, environment in (
            ([upgrade], VERSION, NEW),
            (step_back, PREVIOUS_VERSION, OLD),
            ([install[-1], upgrade], VERSION, NEW),
        ):
            assert f" -> {version}; 1 of 1 connections are back" in shell(host, wheels, *lines)
            eventually(lambda environment=environment: environments_in_use(host) == {environment})
            assert state_of(host) == before
        shell(host, wheels, *clean_up)
        host("systemctl", "restart", "weave")
    assert (pings.lost, list(lookups.outcomes)) == (0, [address])
    assert pings.sent > 100

    assert environments_in_use(host) == {NEW}
    assert host("realpath", "/usr/local/bin/weave", f"{OLD}/bin/weave").split() == [f"{NEW}/bin/weave"] * 2
    assert host("systemctl", "is-enabled", "weave") == "enabled"
    host("cmp", "/etc/systemd/system/weave.service", f"{NEW}/lib/systemd/system/weave.service")
