"""A host of weavenet, and the ways in which operators and container runtimes talk to its agent."""

import json
import os
import socket
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.kernel.bpf.small_connection_maps import CAPACITY
from tests.support.namespace_machine import ClusterMachine
from tests.support.timeouts import TIMEOUT_S

TINY_CAPACITY = max(CAPACITY, 256 * (os.cpu_count() or 1))
"""Each CPU reserves up to 128 entries of an LRU map."""
TINY_MAPS = (f"PYTHONPATH={Path(__file__).parent / 'tiny_maps'}", f"TWIN_MAP_CAPACITY={TINY_CAPACITY}")
AGENT_SOCKET, PLUGIN_SOCKET = "run/weave/control.sock", "run/docker/plugins/weavemesh.sock"
CNI_DIRECTORY = "/opt/cni/bin"


class AgentHost(ClusterMachine):
    """A machine with the `weave` command under test."""

    def __init__(self, folder: Path, name: str, command: Path, *, has_tiny_maps: bool) -> None:
        super().__init__(folder, name, str(command.parent))
        self._weave = (*(TINY_MAPS if has_tiny_maps else ()), str(command))

    def weave(self, *args: str) -> str:
        return self.run(*self._weave, *args)

    def path_outside(self, path: str) -> str:
        """Return the path by which this process reaches one of the machine's files."""
        return f"/proc/{self.pid}/root/{path.removeprefix('/')}"

    def get(self, target: str) -> str:
        """Query the agent, which takes a hundredth of the time that the `weave` command does."""
        return self._request(AGENT_SOCKET, "GET", target)

    def post(self, target: str, form: Sequence[tuple[str, str]]) -> None:
        self._request(AGENT_SOCKET, "POST", target, urlencode(form))

    def call_docker_plugin(self, method: str, **body: object) -> dict[str, Any]:
        """Do what Docker does for the one endpoint on the host."""
        text = json.dumps({"NetworkID": "1" * 64, "EndpointID": "2" * 64, **body})
        response = json.loads(self._request(PLUGIN_SOCKET, "POST", f"/NetworkDriver.{method}", text))
        assert not response.get("Err"), f"{self.name}: {method}: {response}"
        return response

    def call_cni_plugin(self, variables: dict[str, str], cidrs: Sequence[str]) -> None:
        config = {"cniVersion": "1.0.0", "name": "weave", "type": "weave-net", "ipam": {"ips": cidrs}}
        environment = (f"CNI_{name}={value}" for name, value in {"PATH": CNI_DIRECTORY, **variables}.items())
        self.run(*environment, f"{CNI_DIRECTORY}/weave-net", text=json.dumps(config))

    def _request(self, path: str, method: str, target: str, body: str | None = None) -> str:
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_S)
            connection.sock.connect(self.path_outside(path))
            connection.request(method, target, body, {"Content-Type": "application/x-www-form-urlencoded"})
            response = connection.getresponse()
            text = response.read().decode()
        assert response.status < 300, f"{self.name}: {method} {target}: {response.status} {text}"
        return text
