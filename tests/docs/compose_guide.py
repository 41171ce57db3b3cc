"""The setting of the Compose guide: the tutorial's hosts with agents and SSH servers, a registry, and a laptop.

The registry runs on the router, as the hosts' mirror of Docker Hub. The laptop is outside the home, so it reaches only
the server directly. Each machine has a private `/root`.
"""

import json
import shutil
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS
from tests.docs.examples import Example, examples
from tests.docs.home_network import ACME, ADDRESSES, SERVER, HomeNetwork, home_network
from tests.docs.machines import Shell
from tests.docs.private_directories import keeping_checkout, remove_contents
from tests.docs.tutorial_reader import follow
from tests.support import debian_root
from tests.support.applications import applications_image
from tests.support.busybox import busybox_image
from tests.support.docker_host import eventually
from tests.support.download_cache import UnavailableError
from tests.support.machine import Machine
from tests.support.namespace_machine import ClusterMachine

LAPTOP, LAPTOP_ADDRESS = "laptop", "203.0.113.9"
REGISTRY = f"{ACME}:5000"
RECIPES = Path(__file__).parent / "recipes" / "compose.md"
"""The commands for what the guide only describes. It takes the place of a page's name."""
SSHD = "/usr/sbin/sshd"
COMPOSE_PLUGIN = "usr/libexec/docker/cli-plugins/docker-compose"
"""In Debian unstable. Ansible rejects the tutorial's build of Compose, whose plugin reports the version `dev`."""
REDIS = ("WORKDIR /data", "VOLUME /data", 'ENTRYPOINT ["sh", "/entrypoint"]', 'CMD ["redis-server"]')
REDIS_ENTRYPOINT = """[ "$1" != redis-server ] || set -- "$@" --protected-mode no --repl-diskless-sync-delay 0
exec "$@"
"""
"""Like the official image, it accepts connections from other containers."""
POSTGRES = (
    "ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin PGDATA=/var/lib/postgresql/data PGHOST=/tmp",
    "USER 65534",
    'CMD ["sh", "-e", "/var/lib/postgresql/start"]',
)
POSTGRES_START = """if [ ! -e $PGDATA/PG_VERSION ]; then
    initdb --no-sync --wal-segsize=1 -A trust -U postgres
    echo host all all all trust >>$PGDATA/pg_hba.conf
fi
exec postgres -c listen_addresses='*' -c fsync=off -k /tmp
"""
"""Like the official image, it creates an empty database unless its volume has one."""
INSTALL = f"""
mkdir -p /var/lib/root /run/sshd /usr/local/lib/docker/cli-plugins
{keeping_checkout("mount --bind /var/lib/root /root")}
cp -a "$1/." /root/.ssh
ln -s "$2" /usr/local/bin/weave
ln -s "$3" /usr/local/lib/docker/cli-plugins/docker-compose
echo "$4 home2" >>/etc/hosts
echo StrictHostKeyChecking accept-new >/etc/ssh/ssh_config
echo LogLevel error >>/etc/ssh/ssh_config
"""
SSHD_OPTIONS = ("-f", "/dev/null", "-h", "/root/.ssh/host_key", "-o", "Subsystem sftp internal-sftp")
REMOVE_PROJECTS = f"""docker ps -aq | xargs -r docker rm -fv; docker network prune -f
docker volume ls -q | xargs -r docker volume rm; rm -f /var/lib/weave-compose/*.*
{remove_contents("/root")}"""


def blocks(page: str | Path, *sections: str, without: tuple[str, ...] = ()) -> list[Example]:
    """Return the blocks of a how-to guide: those of some sections, or else those of all but some."""
    every = examples((DOCS / "how-to" / page).read_text("utf-8"), SERVER)
    assert {*sections, *without} <= {example.section for example in every}, f"{page} lacks a section"
    return [it for it in every if (it.section in sections if sections else it.section not in without)]


class Guide:
    """The running machines. `compose_guide` creates them."""

    def __init__(self, network: HomeNetwork, directory: Path, compose: Path, stack: ExitStack) -> None:
        self.network, self.shells, self.compose = network, network.shells, compose
        self._directory, self._stack = directory, stack
        self._laptop = ClusterMachine(directory / LAPTOP, LAPTOP, str(Path(sys.executable).parent))
        stack.callback(self._laptop.die)

    def set_up(self) -> None:
        """Do what the guide requires before its first page."""
        self._create_keys()
        self.network.plug_in(self._laptop, LAPTOP_ADDRESS)
        for machine in (self._laptop, *self.network.hosts.values()):
            self._install(machine)
        self._publish_images()
        self.network.hosts[SERVER]("weave", "launch", "--secure")
        for name in ("home1", "home2"):
            self.join(name)

    def join(self, name: str, *options: str) -> None:
        """Launch a host as a new member of the server's network."""
        words = self.network.hosts[SERVER]("weave", "token").split()
        self.network.hosts[name]("weave", "launch", *options, "--join", words[words.index("--join") + 1])

    def start_over(self) -> None:
        """Remove all projects, and log in again, because a failed command ends its shell."""
        for host in self.network.hosts.values():
            host("sh", "-ec", REMOVE_PROJECTS)
        for machine in (self._laptop, *self.network.hosts.values()):
            self._log_in(machine)
        for shell in (self.shells[name] for name in ADDRESSES):
            eventually(lambda shell=shell: _knows_all_hosts_and_no_project(shell), "a network without projects")

    def follow(self, page: str | Path, *sections: str, without: tuple[str, ...] = ()) -> None:
        """Do what a reader does with the `blocks` of a page."""
        for example in blocks(page, *sections, without=without):
            self.run(page, example)

    def run(self, page: str | Path, example: Example) -> None:
        """Do what a reader does with one block."""
        follow(example, self.network, Path(page))

    def release(self, image: str, script: str) -> None:
        """Publish a new version of an image that runs a script. No host has it until it pulls."""
        published = f"{REGISTRY}/library/{image}"
        server = self.network.hosts[SERVER]
        base = server("docker", "create", image)
        server("docker", "commit", f"--change=CMD {json.dumps(['sh', '-c', script])}", base, published)
        server("sh", "-ec", f"docker rm {base}; docker push {published}; docker rmi {published}")

    def boot(self, name: str) -> None:
        """Start a host that was shut down, and log in."""
        self.network.boot(name)
        self._install(self.network.hosts[name])
        self._log_in(self.network.hosts[name])

    def reinstall(self, name: str) -> None:
        """Start a host that was shut down with an empty disk, a new machine ID and no agent, and log in."""
        host = self.network.hosts[name]
        for directory in (self._directory / name / "disk").iterdir():
            shutil.rmtree(directory)
        host("sh", "-ec", f"echo {uuid.uuid4().hex} >/etc/machine-id")
        self.network.plug_in(host, ADDRESSES[name])
        host.start_docker()
        self._install(host)
        self._log_in(host)

    def publish_postgres(self) -> None:
        """Serve Debian's PostgreSQL in place of the official image."""
        archive, home = self._directory / "postgres.tar", "var/lib/postgresql"
        archive.write_bytes(applications_image("python3*", home))
        (self._directory / home / "data").mkdir(parents=True)
        (self._directory / home / "start").write_text(POSTGRES_START)
        subprocess.run(("tar", "-rf", archive, "--owner=65534", "-C", self._directory, home), check=True)
        server, published = self.network.hosts[SERVER], f"{REGISTRY}/library/postgres:15"
        server("docker", "import", *(f"--change={line}" for line in POSTGRES), str(archive), published)
        server("docker", "push", published)

    def _create_keys(self) -> None:
        keys = self._directory / "ssh"
        keys.mkdir(mode=0o700)
        for name in ("id_ed25519", "host_key"):
            subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keys / name), check=True)
        shutil.copy(keys / "id_ed25519.pub", keys / "authorized_keys")

    def _install(self, machine: Machine) -> None:
        """Put the programs where an SSH session finds them, and start the SSH server."""
        programs = (Path(sys.executable).with_name("weave"), self.compose)
        machine("sh", "-ec", INSTALL, "sh", str(self._directory / "ssh"), *map(str, programs), ADDRESSES["home2"])
        machine(SSHD, *SSHD_OPTIONS, "-E", str(self._directory / f"sshd-{machine.name}.log"))

    def _log_in(self, machine: Machine) -> None:
        shell = self.shells[machine.name] = self._stack.enter_context(Shell(machine.command("bash")))
        shell.run("unset -f docker; export HOME=/root no_proxy='*'; cd")

    def _publish_images(self) -> None:
        """Serve real Redis, and stand-ins for nginx and BusyBox. The hosts pull them as they would from Docker Hub."""
        router, server = self.network.router, self.network.hosts[SERVER]
        config = self._directory / "registry.yml"
        config.write_text(json.dumps({"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": REGISTRY}}))
        router.spawn(str(debian_root.registry()), "serve", str(config), log=self._directory / "registry.log")
        eventually(lambda: router.succeeds("curl", "-sf", "--noproxy", "*", f"http://{REGISTRY}/v2/"), "the registry")

        archive = self._directory / "redis.tar"
        archive.write_bytes(applications_image("postgresql", "python3*", "libicu*"))
        (self._directory / "entrypoint").write_text(REDIS_ENTRYPOINT)
        subprocess.run(("tar", "-rf", archive, "-C", self._directory, "entrypoint"), check=True)
        server("docker", "import", *(f"--change={line}" for line in REDIS), str(archive), "redis")
        server("docker", "import", '--change=ENTRYPOINT ["busybox"]', "-", "busybox", data=busybox_image())
        for image in ("redis", "busybox", "nginx:alpine"):
            server("docker", "tag", image, f"{REGISTRY}/library/{image}")
            server("docker", "push", f"{REGISTRY}/library/{image}")
        for name in ("home1", "home2"):
            self.network.hosts[name]("docker", "rmi", "redis", "nginx:alpine")


@contextmanager
def compose_guide(directory: Path) -> Iterator[Guide]:
    """Run the machines, or skip the test if a program is missing."""
    if missing := [program for program in ("pebble", "ssh", SSHD) if shutil.which(program) is None]:
        pytest.skip(f"THE COMPOSE GUIDE IS NOT TESTED: './setup.sh .venv test' installs {', '.join(missing)}")
    try:
        debian_root.registry()
        compose = debian_root.newest_docker() / COMPOSE_PLUGIN
    except UnavailableError as error:
        pytest.skip(f"THE COMPOSE GUIDE IS NOT TESTED: {error}")
    mirror = (f"--registry-mirror=http://{REGISTRY}", f"--insecure-registry={REGISTRY}")
    with home_network(directory, mirror) as network, ExitStack() as stack:
        guide = Guide(network, directory, compose, stack)
        guide.set_up()
        yield guide


def _knows_all_hosts_and_no_project(shell: Shell) -> bool:
    hosts, projects = (json.loads(shell.run(f"weave ls {option} --json")) for option in ("", "--projects"))
    return sorted(host["NickName"] for host in hosts) == sorted(ADDRESSES) and not projects
