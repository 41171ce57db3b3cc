"""Tests installing, upgrading and removing the package from `make deb` with apt, on Debian 12 and the newest Debian."""

import json
import os
import pty
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import debian_package
import image
import interpreter
import pytest
from architectures import native

from datapath.netns import run_in
from tests.docs.lab_tutorial import run_tutorial
from tests.support import debian_root
from tests.support import download_cache as cache
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.root_host import PRODUCT, RootHost, shipped_python

WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"THE DEBIAN PACKAGE IS NOT TESTED: {WHY_NOT}")
NAME = f"wnd{os.getpid()}"
NEXT = "9.0.0"
"""The version that the first one is upgraded to."""
EXPORTED_PORT = 8080
APT_GET = (
    *("env", "-u", "PYTHONPATH", "-u", "PYTHONPYCACHEPREFIX", "DEBIAN_FRONTEND=noninteractive"),
    *("apt-get", "--yes", "--no-install-recommends"),
)
"""As a user's shell would run it, so that Python uses the package's own bytecode."""
CONTAINERS = {
    "published": "--publish=8080:80",
    "fixed": "--env=WEAVE_CIDR=10.32.7.7/12",
    "closed": "--net=none",
    "init": "--init",
    "user": "--user=1000",
    "sealed": "--read-only",
    "terminal": "--tty",
    "resolver": "--dns=127.0.0.9",
    "named": "--hostname=db.shop.weave.local",
    "sharing": "--volumes-from=published",
}


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """Return the package, and one of a later version."""
    directory = tmp_path_factory.mktemp("packages")
    tree = directory / "tree"
    version = image.project_version()
    try:
        shipped_python()
    except cache.UnavailableError as error:
        pytest.skip(f"THE DEBIAN PACKAGE IS NOT TESTED: {error}")
    debian_package.fill(tree, native())
    first = debian_package.pack(tree, version, directory, native(), level=1)
    module = tree / debian_package.SITE / "core" / "version.py"
    module.write_text(module.read_text().replace(f'"{version}"', f'"{NEXT}"'))
    interpreter.compile_modules(module, target=tree, prefix="/")
    second = debian_package.pack(tree, NEXT, directory, native(), level=1)
    shutil.rmtree(tree)
    return first, second


@pytest.fixture
def host(packages: tuple[Path, Path], tmp_path: Path) -> Iterator[RootHost]:
    """A Debian 12 host that has only the package files: no Python, and no checkout of this project."""
    try:
        root = debian_12()
    except cache.UnavailableError as error:
        pytest.skip(f"THE DEBIAN PACKAGE IS NOT TESTED: {error}")
    empty, memory = tmp_path / "nothing", tmp_path / "memory"
    empty.mkdir()
    memory.mkdir()
    subprocess.run(("ip", "netns", "add", NAME), check=True)
    machine = None
    try:
        subprocess.run(("ip", "-n", NAME, "link", "set", "lo", "up"), check=True)
        machine = RootHost(NAME, root, empty, memory, packages[0].parent)
        machine("rm", "/usr/local/bin/weave")
        yield machine
    finally:
        if machine is not None:
            machine.power_off()
        subprocess.run(("ip", "netns", "delete", NAME), check=False)


def debian_12() -> Path:
    return debian_root.root("bookworm", debian_root.HOST_WITH_APT)


def apt(host: RootHost, *args: str) -> str:
    return host(*APT_GET, *args)


def remove_and_hang_up(host: RootHost) -> None:
    """Remove the package on a terminal that closes at the warning, as that of a login through an export does."""
    master, terminal = pty.openpty()
    command = ("setsid", "--ctty", *host.command(*APT_GET, "remove", "weavenet"))
    with subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal):
        os.close(terminal)
        with open(master, "rb") as output:
            assert any(b"a login through them ends" in line for line in output)
    eventually(lambda: host.try_run("dpkg-query", "-Wf=${Status}", "weavenet").stdout == "deinstall ok config-files")
    eventually(lambda: "apt-get" not in host("sh", "-c", "cat /proc/[0-9]*/comm || true"))


def export_a_server(host: RootHost) -> socket.socket:
    """Return a listening socket in a container, which the host exports."""
    host("ip", "netns", "add", "server")
    address = host("weave", "attach", "/run/netns/server")
    host("weave", "service", "export", "server", str(EXPORTED_PORT), "--to", f"{address}:80", "--check", "none")
    return run_in(f"/proc/{host.pid}/root/run/netns/server", lambda: socket.create_server(("", 80)))


def is_exported() -> bool:
    try:
        run_in(f"/run/netns/{NAME}", lambda: socket.create_connection(("127.0.0.1", EXPORTED_PORT), 1)).close()
    except OSError:
        return False
    return True


def test_apt_installs_upgrades_removes_and_purges_the_package(host: RootHost, packages: tuple[Path, Path]) -> None:
    first, second = (f"{PRODUCT}/{package.name}" for package in packages)
    host("mkdir", "-p", "/var/lib/dpkg/info", "/var/lib/dpkg/updates", "/var/lib/apt/lists")
    host("cp", f"/{debian_root.INSTALLED}", "/var/lib/dpkg/status")
    assert host.try_run("sh", "-c", "command -v python3").stdout == ""
    # With `pip install --user`, root has another project whose package has the name of ours.
    host("install", "-D", "/dev/null", f"/root/.local/{interpreter.SITE}/adapters/__init__.py")
    apt(host, "install", first)
    host("weave", "launch", "--ipalloc-init", "consensus=1")
    address = host("weave", "expose")
    assert host("dpkg", "--verify", "weavenet") == ""
    host("sh", "-c", "echo >>/usr/share/doc/weavenet/copyright")
    assert host("dpkg", "--verify", "weavenet").split() == ["??5??????", "/usr/share/doc/weavenet/copyright"]
    with export_a_server(host):
        eventually(is_exported)
        tunnel = host("ip", "-o", "link", "show", "vxlan-6784")
        assert f"{image.project_version()} -> {NEXT}" in apt(host, "install", second)
        apt(host, "reinstall", second)
        assert NEXT in host("weave", "version")
        assert address.partition("/")[0] in host("weave", "ps", "weave:expose")
        assert (is_exported(), host("ip", "-o", "link", "show", "vxlan-6784")) == (True, tunnel)
        remove_and_hang_up(host)
        assert (is_exported(), host.succeeds("ip", "link", "show", "vxlan-6784")) == (False, False)
    assert host.try_run("test", "-e", "/usr/lib/weavenet").returncode == 1, "the program files are removed"
    assert "adapters" not in host("sh", "-c", "cat /proc/[0-9]*/cmdline | tr '\\0' ' '"), (
        "none of its processes is running"
    )
    assert host.try_run("test", "-d", "/var/lib/weave").returncode == 0, "the state stays until it is purged"
    apt(host, "purge", "weavenet")
    assert host.try_run("test", "-e", "/var/lib/weave").returncode == 1


@pytest.fixture
def newest(packages: tuple[Path, Path], tmp_path: Path) -> Iterator[DockerHost]:
    """A host with the newest Docker of Debian, and the package."""
    try:
        root = debian_root.newest_docker()
    except cache.UnavailableError as error:
        pytest.skip(f"THE DEBIAN PACKAGE IS NOT TESTED: {error}")
    (tmp_path / "nothing").mkdir()
    with DockerHost(root, tmp_path / "nothing", tmp_path, packages[0].parent) as machine:
        machine("rm", "/usr/local/bin/weave")
        machine("install", "-D", f"/{debian_root.INSTALLED}", "/var/lib/dpkg/status")
        machine("dpkg", "--install", f"{PRODUCT}/{packages[0].name}")
        yield machine


@pytest.mark.nightly("a further path of the Debian package")
def test_the_labs_tutorial_runs_from_the_package_with_the_newest_docker(newest: DockerHost) -> None:
    run_tutorial(newest)


@pytest.mark.nightly("a further path of the Debian package")
def test_containers_survive_a_purge_and_a_power_failure_on_the_newest_debian(newest: DockerHost) -> None:
    def have_run(count: int, *names: str) -> bool:
        return all(newest("docker", "logs", name).count("it runs") == count for name in names)

    newest("weave", "launch")
    assert image.project_version() in newest("weave", "version")
    program = (IMAGE, "sh", "-c", "echo it runs; sleep 1000")
    for name, option in CONTAINERS.items():
        newest.proxied("run", "-d", "--restart=always", f"--name={name}", option, *program)
    newest.proxied("create", "--name=waiting", *program)
    newest("docker", "run", "-d", "--name=untouched", *program)
    default_servers = newest.dns_servers("untouched")
    assert newest.dns_servers("published") != default_servers
    newest("sh", "-c", "read pid _ </run/weave/weave.pid; kill -KILL $pid")
    newest("docker", "start", "waiting")
    assert "rm -r /var/lib/weave" in newest("dpkg", "--purge", "weavenet")
    assert newest("ls", "-A", "/var/lib/weave") == "shim"
    eventually(lambda: have_run(1, "waiting", *CONTAINERS))
    assert newest.dns_servers("published") == default_servers
    assert newest("docker", "exec", "published", "hostname", "-i").startswith("172.17.")
    newest.cut_power()
    newest.start_docker()
    eventually(lambda: have_run(2, *CONTAINERS))
    assert newest.running() == sorted(CONTAINERS)
    assert newest.dns_servers("published") == default_servers


@pytest.mark.nightly("Docker waits for the missing plugin")
@pytest.mark.parametrize("reboots", [True, False], ids=["after a reboot", "at once"])
def test_a_purge_names_a_command_that_restarts_a_placed_project(newest: DockerHost, reboots: bool) -> None:
    service = {"image": IMAGE, "command": ["sleep", "1000"], "stop_signal": "SIGKILL", "restart": "unless-stopped"}
    project = json.dumps({"services": {"db": service | {"volumes": ["/data"]}}})
    newest("weave", "launch")
    place = f"mkdir /var/lib/shop; cd /var/lib/shop; cat >compose.yaml; weave compose-up {newest.name}"
    newest("sh", "-ec", place, data=project.encode())
    newest("docker", "exec", "shop-db-1", "sh", "-c", "echo teapot >/data/order")
    output = newest("sh", "-c", "dpkg --purge weavenet 2>&1")
    assert "cannot start without weavenet: shop" in output
    (command,) = (line for line in output.splitlines() if line.startswith("  sh "))
    if reboots:
        newest.cut_power()
        newest.start_docker()
    log = "/var/lib/shop/log"
    newest("sh", "-c", f"({command}; echo finished with $?) >{log} 2>&1 </dev/null &")
    eventually(lambda: "finished with " in newest("cat", log), "the end of the command", timeout_s=600)
    assert newest("cat", log).endswith("finished with 0"), newest("cat", log)
    newest.stop_docker()
    newest.cut_power()
    newest.start_docker()
    eventually(lambda: newest.running() == ["shop-db-1"])
    assert newest("docker", "exec", "shop-db-1", "cat", "/data/order") == "teapot"
