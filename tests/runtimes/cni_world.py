"""A test host with an agent, and helpers that invoke the CNI plugin `weave-net` as a container runtime does."""

from __future__ import annotations

import json
import os
import platform
import subprocess
from pathlib import Path
from typing import Any

from adapters.agent.runtimes.cni import plugin
from adapters.command.lab.hosts import Lab
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S

BINARY = Path(plugin.__file__).parent / "binary" / f"weave-net-{platform.machine()}"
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

    def run(self, place: str, *words: str) -> str:
        """Return what a command prints; it must succeed."""
        done = self.lab.run(place, *words, timeout_s=TIMEOUT_S)
        assert done.returncode == 0, f"{place}: {' '.join(words)}: {done.stderr}{done.stdout}"
        return done.stdout.strip()

    def inside(self, netns: str, *words: str) -> str:
        """Return what a command prints in a network namespace; it must succeed."""
        return self.run("A", "nsenter", f"--net={netns}", "--", *words)

    def call(
        self, command: str, container: str = "", netns: str = "", config: object = CONFIG, **variables: str
    ) -> tuple[int, Any]:
        """Invoke the plugin; return its exit status and its parsed JSON output, or None if it printed nothing."""
        given = {"CNI_COMMAND": command, "CNI_CONTAINERID": container, "CNI_NETNS": netns, "CNI_IFNAME": "eth0"}
        done = subprocess.run(
            self.lab.command("A", str(BINARY)),
            input=config if isinstance(config, str) else json.dumps(config),
            env={**self.lab.environment("A"), **{k: v for k, v in (given | variables).items() if v}},
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert not done.stderr
        return done.returncode, json.loads(done.stdout) if done.stdout else None

    def good(self, command: str, container: str = "", netns: str = "", **more: Any) -> Any:
        """Call the plugin, which must succeed; return what it prints."""
        status, printed = self.call(command, container, netns, **more)
        assert status == 0, printed
        return printed


def lab() -> Lab:
    """Return the lab of the host."""
    return quiet_lab(TEXT)
