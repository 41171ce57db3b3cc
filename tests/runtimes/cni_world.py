"""A test host with an agent, and helpers that invoke the CNI plugin `weave-net` as a container runtime does."""

import json
import os
import platform
import re
import subprocess
from pathlib import Path
from typing import Any

from adapters.agent.runtimes.cni import plugin
from adapters.tools.lab.hosts import Lab
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S

BINARY = Path(plugin.__file__).parent / "binary" / f"weave-net-{platform.machine()}"
STANDARD_PLUGINS = Path("/usr/lib/cni")
CONFIG = {"cniVersion": "1.0.0", "name": "weave", "type": "weave-net", "hairpinMode": True}
"""The configuration that Weave Net wrote, in the single-plugin form in which runtimes pass on a list entry."""
NAME = f"cni{os.getpid() % 100_000}"
TEXT = lab_file(NAME, "A", launch=consensus(1))


class CniHost:
    """A test host on which the CNI plugin can be invoked."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._count = 0

    def sandbox(self) -> tuple[str, str]:
        """Create a network namespace, as a runtime does; return a container ID and the namespace's path."""
        self._count += 1
        name = f"s{self._count}"
        self.lab.add_container("A", name)
        return f"{self._count:064x}", str(self.lab.namespace("A", name).path)

    def run(self, location: str, *args: str) -> str:
        """Run a command and return its output; it must succeed."""
        result = self.lab.run(location, *args, timeout_s=TIMEOUT_S)
        assert result.returncode == 0, f"{location}: {' '.join(args)}: {result.stderr}{result.stdout}"
        return result.stdout.strip()

    def inside(self, netns: str, *args: str) -> str:
        """Run a command in a network namespace and return its output; it must succeed."""
        return self.run("A", "nsenter", f"--net={netns}", "--", *args)

    def address(self) -> str:
        """Return the host's address on the overlay. It depends on the tests that have allocated addresses earlier."""
        (address,) = re.findall(r"inet (10\.[\d.]+)/12 ", self.run("A", "ip", "-4", "address", "show", "weave"))
        return address

    def invoke(
        self, command: str, container: str = "", netns: str = "", config: object = CONFIG, **variables: str
    ) -> tuple[int, Any]:
        """Invoke the plugin that `config` names; return its exit status and its JSON output, or None for none."""
        defaults = {"CNI_COMMAND": command, "CNI_CONTAINERID": container, "CNI_NETNS": netns, "CNI_IFNAME": "eth0"}
        defaults["CNI_PATH"] = str(STANDARD_PLUGINS)
        kind = config.get("type", "weave-net") if isinstance(config, dict) else "weave-net"
        result = subprocess.run(
            self.lab.command("A", str(BINARY if kind == "weave-net" else STANDARD_PLUGINS / kind)),
            input=config if isinstance(config, str) else json.dumps(config),
            env={**self.lab.environment("A"), **{k: v for k, v in (defaults | variables).items() if v}},
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert not result.stderr
        return result.returncode, json.loads(result.stdout) if result.stdout else None

    def must_invoke(self, command: str, container: str = "", netns: str = "", **kwargs: Any) -> Any:
        """Invoke the plugin, which must succeed; return its parsed output."""
        status, output = self.invoke(command, container, netns, **kwargs)
        assert status == 0, output
        return output


def lab() -> Lab:
    """Return the lab of the host."""
    return quiet_lab(TEXT)
