"""Checks of a network of two virtual machines, each of which runs a web server named `on-HOST`."""

import re
import subprocess
from pathlib import Path

from tests.machines.virtual_machine import PAGE, VirtualMachine
from tests.support.timeouts import EMULATION_TIMEOUT_S
from tests.support.waiting import eventually

Hosts = tuple[VirtualMachine, ...]


def join_command(output: str) -> str:
    """Return the command that `weave launch --secure` has printed for other hosts."""
    join = re.search(r"weave launch --join weave1-\S+", output)
    assert join is not None, f"the launch printed no command to join with:\n{output}"
    return join[0]


def start_web_servers(hosts: Hosts) -> None:
    """Start the web servers through the Docker proxy. Docker restarts them after a reboot."""
    for host in hosts:
        host.run(f"docker $(weave config) run -d --restart=always --name on-{host.name} nginx")


def wait_for_output(host: VirtualMachine, script: str, pattern: str) -> None:
    """Repeat a command until its output matches; a failure shows the agent's status and log."""
    try:
        eventually(
            lambda: re.search(pattern, host.try_run(script).stdout), repr(pattern), timeout_s=EMULATION_TIMEOUT_S
        )
    except AssertionError as error:
        details = host.try_run(f"exec 2>&1; {script}; docker ps -a; weave status; journalctl -n 60 -u weave -u docker")
        raise AssertionError(f"{host.name}: {script}: {error}\n{details.stdout}") from None


def wait_for_encrypted_traffic(hosts: Hosts, transport: str = "fastdp") -> None:
    """Wait until both hosts use a transport with encryption, and their containers reach each other by name."""
    for host, other in (hosts, reversed(hosts)):
        wait_for_output(host, "weave status connections", rf"established +encrypted +{transport}")
        wait_for_output(host, f"docker exec on-{host.name} wget -qO- http://on-{other.name}/", PAGE)


def count_packets(capture: Path, expression: str) -> int:
    """Return how many packets of a capture match a tcpdump filter."""
    with capture.open("rb") as file:
        command = ("tcpdump", "-nn", "-r", "-", expression)
        return len(subprocess.run(command, stdin=file, capture_output=True, check=True).stdout.splitlines())
