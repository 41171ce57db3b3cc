"""Finds who depends on Weave Net's Docker proxy, which runs inside its router and so stops during a migration."""

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from adapters.shared.weave_net.programs import run
from adapters.tools.migration.host import docker
from adapters.tools.migration.router import Router

COMMAND_SIZE_MAX = 100
PROCESS = re.compile(r"\bpid=(\d+)")


def open_clients(router: Router) -> list[str]:
    """Describe each client that is connected to the proxy. Raises: Failure."""
    listeners = [value for name, value in router.options.pairs if name == "H"]
    paths = [address.removeprefix("unix://") for address in listeners if address.startswith("unix://")]
    ports = [address.rpartition(":")[2] for address in listeners if address.startswith("tcp://")]
    clients = list(unix_clients(run("ss", "-Hxpn", "state", "established"), paths)) if paths else []
    clients += tcp_clients(run("ss", "-Htpn", "state", "established"), ports) if ports else ()
    return [_described(client) for client in dict.fromkeys(clients)]


def socket_mounters(router: Router) -> list[str]:
    """Return the running containers that mount a socket of the proxy as a file. Raises: DockerError."""
    listeners = (value for name, value in router.options.pairs if name == "H" and value.startswith("unix://"))
    sockets = [os.path.realpath(router.host_path(address.removeprefix("unix://"))) for address in listeners]
    return [
        item["Names"][0].removeprefix("/")
        for item in docker("GET", "/containers/json")
        if any(os.path.realpath(mount.get("Source") or "/") in sockets for mount in item.get("Mounts") or ())
    ]


def unix_clients(listing: str, paths: Collection[str]) -> Iterator[int | str]:
    """Yield the PID of each process at the other end of a socket in `paths`. `listing` is from `ss -Hxpn`."""
    rows = [fields for fields in map(str.split, listing.splitlines()) if len(fields) >= 7]
    # The columns are type, two queues, and the path and inode of each end.
    accepted = {row[4] for row in rows if row[3] in paths}
    for row in rows:
        if row[6] in accepted:
            yield _process_in(row[7:]) or f"the socket with inode {row[4]}"


def tcp_clients(listing: str, ports: Collection[str]) -> Iterator[int | str]:
    """Yield the PID, or else the address, of each client of these ports. `listing` is from `ss -Htpn`."""
    rows = [fields for fields in map(str.split, listing.replace("::ffff:", "").splitlines()) if len(fields) >= 4]
    # The columns are two queues, and the address of each end.
    ends = [(re.sub(r"[\[\]]", "", row[2]), re.sub(r"[\[\]]", "", row[3]), _process_in(row[4:])) for row in rows]
    processes = {local: pid for local, _, pid in ends}
    for local, remote, _ in ends:
        if local.rpartition(":")[2] in ports:
            yield processes.get(remote) or remote


def _process_in(fields: list[str]) -> int:
    match = PROCESS.search(" ".join(fields))
    return int(match[1]) if match else 0


def _described(client: int | str) -> str:
    if isinstance(client, str):
        return client
    try:
        command = Path(f"/proc/{client}/cmdline").read_text(errors="replace").replace("\0", " ").strip()
    except OSError:
        command = ""
    return f"PID {client} ({command[:COMMAND_SIZE_MAX]})"
