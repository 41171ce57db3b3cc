"""A fixture that checks after each Docker test for leaked or missing interfaces, addresses and DNS names.

To use it, import `no_orphans` and define a fixture `docker` with the members `lab`, `host` and `direct` (the daemon's
own socket, as `unix://PATH`). For several daemons, override `checked_hosts`.
"""

import json
import re
import subprocess
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

import pytest

from adapters.shared.agent_client import RouteNotFound, send_request
from adapters.tools.lab.hosts import Lab
from core.kernel.ifnames_and_macs import host_ifname
from tests.support.waiting import eventually_equal

DOCKER_ID = re.compile("[0-9a-f]{64}")


class CheckedHost(Protocol):
    """A lab's host with an agent and a daemon."""

    @property
    def lab(self) -> Lab:
        """The lab that contains the host."""

    @property
    def host(self) -> str:
        """The host's name in the lab."""

    @property
    def direct(self) -> str:
        """The daemon's socket."""


@pytest.fixture
def checked_hosts(docker: CheckedHost) -> Sequence[CheckedHost]:
    """The hosts to check."""
    return (docker,)


@pytest.fixture(autouse=True)
def no_orphans(checked_hosts: Sequence[CheckedHost]) -> Iterator[None]:
    """Check all hosts twice: with the containers that the test left behind, and after removing them."""
    yield
    for host in checked_hosts:
        eventually_equal(partial(orphans, host), [])
    for host in checked_hosts:
        ids = _docker(host, "ps", "-aq").split()
        if ids:
            _docker(host, "rm", "-f", *ids)
    for host in checked_hosts:
        eventually_equal(partial(orphans, host), [])


def orphans(host: CheckedHost) -> list[str]:
    """Return the inconsistencies between a daemon's containers, its agent and the kernel."""
    running = dict(
        line.split() for line in _ids_and_pids(host, _docker(host, "ps", "-q", "--no-trunc").split()).splitlines()
    )
    peer_name = _agent_get(host, "/report?format=%7B%7B.Router.Name%7D%7D")
    attached = {name: rest[1:] for name, *rest in map(str.split, _agent_get(host, "/ps").splitlines()) if name != "#"}
    attached.pop("weave:expose", None)
    problems = [f"{name} is on the network and does not run" for name in attached if _has_exited(name, running)]
    links = re.findall(r"vethwepl\w*", host.lab.run(host.host, "ip", "-br", "link").stdout)
    known = {host_ifname(name, "ethwe") for name in attached}
    problems += [f"interface {link} has no container" for link in links if link not in known]
    for entry in json.loads(_agent_get(host, "/ipam/idle")):
        if _has_exited(entry["Ident"], running) and entry["Left"] != entry["CIDRs"]:
            # The agent frees the addresses listed in `Left` after a delay.
            problems.append(f"{entry['Ident']} does not run and holds {entry['CIDRs']} for ever")
    for entry in json.loads(_dns_records(host)):
        if entry["Origin"] == peer_name and _has_exited(entry["ContainerID"], running):
            problems.append(f"{entry['Hostname']} is the name of {entry['ContainerID']}, which does not run")
    for name, pid in running.items():
        command = ("nsenter", f"--net=/proc/{pid}/ns/net", "ip", "-4", "-o", "addr", "show", "dev", "ethwe")
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        addresses = re.findall(r"inet (\S+)", output)
        if sorted(addresses) != sorted(cidr for cidr in attached.get(name, ()) if ":" not in cidr):
            problems.append(f"{name} runs with {addresses} and should have {attached.get(name)}")
    return problems


def _dns_records(host: CheckedHost) -> str:
    try:
        return _agent_get(host, "/name")
    except RouteNotFound:
        return "[]"  # launched with --no-dns


def _has_exited(name: str, running: dict[str, str]) -> bool:
    return DOCKER_ID.fullmatch(name) is not None and name not in running


def _agent_get(host: CheckedHost, path: str) -> str:
    runtime = Path(host.lab.environment(host.host)["WEAVE_RUNTIME_DIR"])
    return send_request(runtime / "control.sock", "GET", path)


def _docker(host: CheckedHost, *args: str) -> str:
    result = subprocess.run(("docker", "-H", host.direct, *args), capture_output=True, text=True, check=False)
    return result.stdout


def _ids_and_pids(host: CheckedHost, ids: list[str]) -> str:
    return _docker(host, "inspect", "-f", "{{.Id}} {{.State.Pid}}", *ids) if ids else ""
