"""Test hosts with a real Docker daemon and the network plugin, and a fixture that checks them for leaks."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from adapters.tools.lab.kernel import directory
from tests.support.docker_daemon import Docker
from tests.support.labs import HostTable, consensus, lab_file
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


def plugin_lab(name: str, directories: dict[str, Path]) -> str:
    """Return a lab file of two hosts whose agents serve the plugin to the daemon in each host's directory."""
    hosts = {}
    for host, root in directories.items():
        launch = ("--docker-api", f"unix://{root}/docker.sock", "--dns-listen-address", "0.0.0.0")
        launch += ("--plugin-socket", f"{root}/run/plugins/weave.sock")
        launch += ("--plugin-mesh-socket", f"{root}/run/plugins/weavemesh.sock")
        hosts[host] = HostTable(launch=launch)
    return lab_file(name, hosts, launch=(*consensus(2), "--plugin"))


class PluginHost(Docker):
    """A daemon that sees the plugins of its own host only."""

    def __init__(self, lab: Lab, host: str, work_dir: Path) -> None:
        (work_dir / "run" / "plugins").mkdir(parents=True, exist_ok=True)
        self.lab = lab
        self.host = host
        self.work_dir = work_dir
        super().__init__(lab, host, work_dir)

    @property
    def lab_directory(self) -> Path:
        return directory(self.lab.file.name, self.host)

    def restart(self) -> None:
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)
        self._start()

    def address(self, container: str, network: str = "weave") -> str:
        return str(json.loads(self("inspect", container))[0]["NetworkSettings"]["Networks"][network]["IPAddress"])

    def pings(self, container: str, address: str) -> bool:
        return self.try_to("exec", container, "ping", "-c1", "-W2", address).returncode == 0

    def plugin_retries(self) -> list[str]:
        """Return the daemon's log lines about plugins that did not respond. Each such call delays Docker by 15 s."""
        return re.findall(r"Unable to (?:connect to|locate) plugin.*", (self.work_dir / "log").read_text())

    def end(self) -> None:
        super().end()
        for path in ("exec/netns/default", "run"):
            subprocess.run(("umount", "--lazy", f"{self.work_dir}/{path}"), capture_output=True, check=False)

    def _start(self) -> None:
        args = (
            "--data-root",
            f"{self.work_dir}/data",
            "--exec-root",
            "/run/docker",
            "--pidfile",
            f"{self.work_dir}/pid",
        )
        daemon = " ".join(("exec dockerd", *args, "-H", self.socket, "--bridge=none --iptables=false"))
        script = f"mkdir -p /run/docker && mount --bind {self.work_dir}/run /run/docker && {daemon}"
        command = self.lab.command(self.host, "unshare", "-m", "--propagation", "private", "sh", "-c", script)
        self._daemon = subprocess.Popen(command, stdout=self._log, stderr=self._log)
        eventually(lambda: self.try_to("version").returncode == 0)


@pytest.fixture(autouse=True)
def no_leaks(pair: tuple[PluginHost, PluginHost]) -> Iterator[None]:
    yield
    for docker in pair:
        ids = docker("ps", "-aq").split()
        if ids:
            docker("rm", "-f", *ids)
        for network in docker("network", "ls", "-qf", "name=mine").split():
            docker("network", "rm", network)
    for docker in pair:
        eventually(lambda: "vethwep" not in docker.lab.run(docker.host, "ip", "-br", "link").stdout)  # noqa: B023
        eventually(lambda: "docker-" not in docker.weave("ipam", "gc", "--dry-run").stdout)  # noqa: B023
        assert len(docker.weave("ps").stdout.splitlines()) == 1
