"""A lab whose hosts hang on one segment, with public or private addresses that the tests assign.

The documentation ranges stand for the internet. The router `R` has the last address of every subnet.
"""

import itertools
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from adapters.tools.lab.hosts import Lab, peer_name
from tests.support.labs import lab_file, quiet_lab
from tests.support.timeouts import SLOW_TIMEOUT_S

PROVIDER, PROVIDER6, WORLD, WORLD6 = "203.0.113.", "2001:db8:1::", "198.51.100.", "2001:db8:2::"
LAN = "192.168.48."
EVERYWHERE = "--trusted-subnets=0.0.0.0/0,::/0"
"""Makes an agent willing to talk to anybody, so that only the other end can refuse."""
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
_numbers = itertools.count()


class Internet:
    """Runs commands on the hosts."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    def try_to(self, host: str, *args: str) -> subprocess.CompletedProcess[str]:
        return self.lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)

    def run(self, host: str, *args: str) -> str:
        result = self.try_to(host, *args)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout.strip()

    def sh(self, host: str, script: str) -> str:
        return self.run(host, "sh", "-ec", script)

    def refusal(self, host: str, *args: str) -> str:
        result = self.try_to(host, *args)
        assert result.returncode == 1, result.stdout + result.stderr
        return result.stderr

    def options(self, host: str) -> tuple[str, ...]:
        name = peer_name(self.lab.file.name, host)
        return "--docker-api=", "--resolv-conf=/dev/null", f"--nickname={host}", f"--name={name}"

    def launch(self, host: str, *args: str) -> str:
        """Launch an agent, and return its warnings."""
        result = self.try_to(host, "weave", "launch", *self.options(host), *args)
        assert result.returncode == 0, result.stderr
        return result.stderr

    def attach(self, host: str) -> list[str]:
        """Attach the host's container `c`, and return its addresses."""
        return self.run(host, "weave", "attach", self.lab.namespace(host, "c").path).split()

    def connections(self, host: str) -> str:
        return self.try_to(host, "weave", "status", "connections").stdout

    def pings(self, host: str, address: str) -> bool:
        return self.try_to(host, "ping", "-nc1", "-W1", address).returncode == 0


@contextmanager
def internet(**addresses: str) -> Iterator[Internet]:
    """Start hosts without agents, each with a container `c`. The first address of each family has the default route."""
    links, containers = [("R", host) for host in addresses], [f"{host}.c" for host in addresses]
    text = lab_file(
        f"wni{os.getpid()}x{next(_numbers)}", ["R", *addresses], launch=None, links=links, containers=containers
    )
    with quiet_lab(text) as lab:
        world = Internet(lab)
        world.sh(
            "R", "ip link add switch up type bridge; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1"
        )
        world.sh("R", "sysctl -qw net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.switch.send_redirects=0")
        for host, own in addresses.items():
            world.sh("R", f"ip address flush dev to-{host} scope global; ip link set to-{host} master switch")
            # A new namespace may inherit forwarding.
            world.sh(host, "ip address flush dev to-R scope global; sysctl -qw net.ipv4.ip_forward=0")
            for address in reversed(own.split()):
                router = f"{address.rpartition(':')[0]}:fe" if ":" in address else f"{address.rpartition('.')[0]}.254"
                suffix = "/64 nodad" if ":" in address else "/24"
                world.sh("R", f"ip address replace {router}{suffix} dev switch")
                world.sh(host, f"ip address add {address}{suffix} dev to-R; ip route replace default via {router}")
        yield world
