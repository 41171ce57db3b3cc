"""The machines of the first tutorial: a public server, two hosts on a LAN behind a NAT, and an ACME server.

The ACME server is Pebble, Let's Encrypt's server for tests. It runs on the router, and validates challenges.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.chaos.hosts import Router
from tests.docker.versions.both_dockers import unstarted_host
from tests.docs import proxy_images
from tests.docs.machines import Shell
from tests.support import conda_forge
from tests.support.busybox import busybox_image
from tests.support.docker_host import DockerHost, eventually
from tests.support.download_cache import UnavailableError
from tests.support.machine import Machine
from tests.support.namespace_machine import ClusterMachine

SERVER, DOMAIN = "vps", "shop.example.com"
ADDRESSES = {SERVER: "203.0.113.5", "home1": "192.168.1.11", "home2": "192.168.1.12"}
ACME = "203.0.113.1"
"""The router's public address."""
ROUTER = f"""
ip link add wan type bridge; ip addr add {ACME}/24 dev wan; ip link set wan up
ip link add lan type bridge; ip addr add 192.168.1.1/24 dev lan; ip link set lan up
nft -f - <<END
table ip home {{
    chain out {{ type nat hook postrouting priority srcnat; ip saddr 192.168.1.0/24 oifname wan masquerade; }}
    chain in {{
        type filter hook forward priority filter; iifname wan oifname lan ct state != {{ established, related }} drop;
    }}
}}
END
cd "$0"
echo {ADDRESSES[SERVER]} {DOMAIN} >hosts; mount --bind hosts /etc/hosts
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{ACME} -keyout api.key -out api.pem
"""


class HomeNetwork:
    """The running machines, each with a shell. `home_network` creates them."""

    def __init__(self, router: Router, directory: Path, compose: Path, stack: ExitStack) -> None:
        self.hosts: dict[str, DockerHost] = {}
        self.shells: dict[str, Shell] = {}
        self.router, self._compose = router, compose
        self._directory, self._stack = directory, stack

    def add(self, name: str, dockerd_options: tuple[str, ...]) -> None:
        """Boot a host that has Docker, and stand-ins for nginx and Redis. The page of nginx names the host."""
        (self._directory / name).mkdir()
        host = self.hosts[name] = unstarted_host("installed", self._directory / name)
        host.name, host.dockerd_options = name, dockerd_options
        self._stack.enter_context(host)
        # The cgroups of running containers would outlive the host.
        self._stack.callback(host.try_run, "sh", "-c", "docker ps -aq | xargs -r docker rm -f")
        self.plug_in(host, ADDRESSES[name])
        self._log_in(name)
        serve = f"CMD echo {name} >/www/index.html; trap exit TERM; httpd -f -p 80 -h /www & wait"
        for image, port in (("nginx:alpine", 80), ("redis", 6379)):
            _import(host, image, busybox_image(), f"EXPOSE {port}", serve)

    def add_traefik(self, programs: Path) -> None:
        """Give the server real Traefik, with Pebble in place of Let's Encrypt."""
        options = (
            f"--certificatesresolvers.le.acme.caserver=https://{ACME}:14000/dir",
            "--global.checknewversion=false",
        )
        image = proxy_images.image_of(programs / "traefik", self._directory / "api.pem")
        trust = f"ENV LEGO_CA_CERTIFICATES={self._directory}/api.pem"
        _import(self.hosts[SERVER], "traefik:v3", image, trust, f"ENTRYPOINT {json.dumps(['/program', *options])}")

    def reboot(self, name: str) -> None:
        """Reboot a host in the order of the systemd units, and return to the shell's directory."""
        directory = self.shells[name].run("pwd")
        self.shut_down(name)
        self.boot(name)
        self.shells[name].run(f"cd {directory}")

    def shut_down(self, name: str) -> None:
        """Stop a host. Only its /var/lib is kept."""
        self.hosts[name].stop_docker()
        self.router("ip", "link", "delete", f"to-{name}")
        self.hosts[name].cut_power()

    def boot(self, name: str) -> None:
        """Start a host that was shut down."""
        host = self.hosts[name]
        self.plug_in(host, ADDRESSES[name])
        host("weave", "launch", "--resume")
        host.start_docker()
        self._log_in(name)

    def plug_in(self, host: Machine, address: str) -> None:
        """Connect a machine to the home's LAN or to the internet, depending on its address."""
        name, bridge = host.name, "lan" if address.startswith("192.168.") else "wan"
        link = f"link add to-{name} netns {self.router.pid} type veth peer name eth0 netns {host.pid}"
        subprocess.run(("ip", *link.split()), check=True)
        self.router("ip", "link", "set", f"to-{name}", "master", bridge, "up")
        script = f"""ip addr add {address}/24 dev eth0; ip link set eth0 up
            ip route add default via {address.rpartition(".")[0]}.1
            echo nameserver {ACME} >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf
            echo {ADDRESSES[SERVER]} {DOMAIN} >>/etc/hosts"""
        host("sh", "-ec", script)

    def _log_in(self, name: str) -> None:
        """Open a shell in a directory that survives a reboot. Its curl trusts only Pebble's root certificate."""
        shell = self.shells[name] = self._stack.enter_context(Shell(self.hosts[name].command("bash")))
        shell.run(f"mkdir -p /var/lib/home; cd /var/lib/home; PATH={self._compose}:$PATH")
        shell.run(f"export CURL_CA_BUNDLE={self._directory}/root.pem no_proxy='*'")


@contextmanager
def home_network(directory: Path, dockerd_options: tuple[str, ...] = ()) -> Iterator[HomeNetwork]:
    """Run the machines, without agents; skip the test if Traefik or Compose cannot be fetched."""
    programs = proxy_images.programs()
    try:
        compose = conda_forge.programs("docker-compose", ("docker-compose=5",))
    except UnavailableError as error:
        pytest.skip(f"THE TUTORIAL IS NOT TESTED: {error}")
    with ExitStack() as stack:
        router = Router()
        stack.callback(router.power_off)
        router("sh", "-ec", ROUTER, str(directory))
        _start_pebble(router, directory)
        network = HomeNetwork(router, directory, compose, stack)
        for name in ADDRESSES:
            network.add(name, dockerd_options)
        network.add_traefik(programs)
        yield network


@contextmanager
def network_without_docker(directory: Path, addresses: dict[str, str]) -> Iterator[HomeNetwork]:
    """Run the router and a machine at each address, without agents. The machines resolve each other's names."""
    with ExitStack() as stack:
        router = Router()
        stack.callback(router.power_off)
        router("sh", "-ec", ROUTER, str(directory))
        network = HomeNetwork(router, directory, directory, stack)
        names = "".join(f"{address} {name}\n" for name, address in addresses.items())
        for name, address in addresses.items():
            machine = ClusterMachine(directory / name, name, str(Path(sys.executable).parent))
            stack.callback(machine.die)
            network.plug_in(machine, address)
            machine.run("tee", "-a", "/etc/hosts", text=names)
            network.shells[name] = stack.enter_context(Shell(machine.command("bash")))
        yield network


def _start_pebble(router: Router, directory: Path) -> None:
    """Start the ACME server, and save the root of the certificates that it issues as `root.pem`."""
    settings = {
        "listenAddress": f"{ACME}:14000",
        "managementListenAddress": f"{ACME}:15000",
        "certificate": f"{directory}/api.pem",
        "privateKey": f"{directory}/api.key",
        "httpPort": 80,
        "tlsPort": 443,
    }
    config = directory / "pebble.json"
    config.write_text(json.dumps({"pebble": settings}))
    no_faults = ("PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0")
    router.spawn(*no_faults, "pebble", "-config", str(config), log=directory / "pebble.log")
    fetch = f"curl -sf --noproxy * --cacert {directory}/api.pem -o {directory}/root.pem https://{ACME}:15000/roots/0"
    eventually(lambda: router.succeeds(*fetch.split()), "Pebble")


def _import(host: DockerHost, name: str, archive: bytes, *instructions: str) -> None:
    host("docker", "import", *(f"--change={line}" for line in instructions), "-", name, data=archive)
