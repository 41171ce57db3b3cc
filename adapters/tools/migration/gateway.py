"""Starts and removes the migration gateway, which forwards traffic between Weave Net and weavenet during a migration.

The gateway is an extra Weave Net router, in a container on the first migrated host. It has its own network namespace,
so it conflicts with nothing on the host. It owns no addresses and makes only outbound connections, so no firewall has
to change. The agent connects it to the bridge (`adapters/agent/migration/gateway.py`).
"""

import contextlib
import shutil
from collections.abc import Sequence

from adapters.shared.command_line import Failure
from adapters.shared.docker.client import Missing
from adapters.shared.last_launch import last_settings
from adapters.shared.peer_address import parse_target
from adapters.shared.weave_net.api import RouterApi
from adapters.shared.weave_net.paths import GATEWAY_CONTAINER, gateway_socket, node_state_file
from adapters.shared.weave_net.preflight import (
    check_connections,
    divided_twice,
    gateway_name,
    gateway_obstacle,
    ring_difference,
)
from adapters.shared.weave_net.report import GATEWAY_NICKNAME, OldReport
from adapters.tools.migration.host import docker, log, remove_container, wait_until_empty
from adapters.tools.migration.router import Router, await_api
from adapters.tools.migration.state import data_directory
from core.types import PORT_MAX

SUBNET = "169.254.67.80/30"
"""Of its Docker network. One from Docker's pools could hide addresses that the host reaches by its default route."""
MOUNT = "/gateway"
PORT_OFFSET = 10
"""Masquerading keeps the source port. With the host's own, replies to the agent would be forwarded to the gateway."""
CONNECT_TIMEOUT_S = 120.0
RING_TIMEOUT_S = 45.0
"""Weave Net repeats its gossip every 30 seconds, so rings that differ for longer will not converge."""


def api() -> RouterApi:
    """Return the API of this host's gateway."""
    return RouterApi(f"unix://{gateway_socket(data_directory())}")


def is_here() -> bool:
    """Return whether this host runs a gateway, or should."""
    return gateway_socket(data_directory()).parent.exists()


def addresses_of_others(report: OldReport) -> list[str]:
    """Return `HOST:PORT` of the other routers that this host may dial. What it sees itself counts first."""
    addresses: dict[str, str] = {}
    for conn in sorted(report.connections, key=lambda conn: (conn.source != report.name, not conn.port)):
        is_allowed = report.has_discovery or conn.source == report.name
        if is_allowed and conn.target not in (report.name, *report.gateways):
            addresses.setdefault(conn.target, f"{conn.host}:{conn.port or report.port}")
    return list(addresses.values())


def start(router: Router, report: OldReport) -> None:
    """Start a gateway, and wait until it can stand in for this host's router. Raises: Failure, DockerError."""
    log("Starting the migration gateway")
    directory = gateway_socket(data_directory()).parent
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    if not any(network["Name"] == GATEWAY_CONTAINER for network in docker("GET", "/networks")):
        docker("POST", "/networks/create", {"Name": GATEWAY_CONTAINER, "IPAM": {"Config": [{"Subnet": SUBNET}]}})
    host_config = {
        "NetworkMode": GATEWAY_CONTAINER,
        "Binds": [f"{directory}:{MOUNT}"],
        "RestartPolicy": {"Name": "always"},
    }
    router.sibling(GATEWAY_CONTAINER, _arguments(report), host_config)
    await_api(api(), GATEWAY_CONTAINER)
    if why := wait_until_empty(lambda: gateway_obstacle(api().report(), report), CONNECT_TIMEOUT_S):
        advice = f"see 'docker logs {GATEWAY_CONTAINER}', or begin on a host that can connect to all others"
        raise Failure(f"{why}; {advice}")
    if difference := wait_until_empty(lambda: _ring_obstacle(router), RING_TIMEOUT_S):
        raise divided_twice(difference)


def connect(addresses: Sequence[str]) -> None:
    """Let the gateway dial further routers, and all lost ones again at once. Raises: Failure, RouterError."""
    if not is_here():
        raise Failure("this host does not run the migration gateway; 'weave status' shows which one does")
    port, targets = last_settings().config.port, []
    for address in (*addresses, *api().report().targets):
        try:
            host, number = parse_target(address, port)
        except ValueError as error:
            raise Failure(str(error)) from error
        # Without a port, the gateway would assume its own.
        targets.append(f"{host}:{number}")
    for target in dict.fromkeys(targets):
        api().request("POST", "/connect", peer=target)
    log(f"The gateway is connecting to {', '.join(dict.fromkeys(targets))}; 'weave status' shows the hosts that remain")


def hold_records(report: OldReport) -> None:
    """Give the gateway copies of all DNS records, so that this host's outlive its router. Raises: RouterError."""
    live = [entry for entry in report.entries if not entry.is_deleted]
    held = {(entry.name, entry.address) for entry in live if entry.origin == gateway_name(report)}
    api().copy_records({(entry.name, entry.address) for entry in live if entry.origin != gateway_name(report)}, held)


def remove() -> None:
    """Remove the gateway, if there is one. Raises: DockerError, OSError."""
    if is_here():
        # On a Kubernetes node the gateway is a pod, which `migrate.py` deletes.
        if not node_state_file(data_directory()).exists():
            remove_container(GATEWAY_CONTAINER)
            with contextlib.suppress(Missing):
                docker("DELETE", f"/networks/{GATEWAY_CONTAINER}")
        shutil.rmtree(gateway_socket(data_directory()).parent)


def _ring_obstacle(router: Router) -> str:
    """Return how the gateway and this host's router disagree about the ranges' owners. Raises: Failure."""
    current, seen = router.api.report(), api().report()
    check_connections(current)
    check_connections(seen)
    return ring_difference(seen, current)


def _arguments(report: OldReport) -> list[str]:
    port = report.port + (PORT_OFFSET if report.port + PORT_OFFSET < PORT_MAX else -PORT_OFFSET)
    args = [f"--name={gateway_name(report)}", f"--nickname={GATEWAY_NICKNAME}", f"--port={port}", "--conn-limit=0"]
    args += ["--no-fastdp", "--docker-api=", f"--http-addr={MOUNT}/{gateway_socket(data_directory()).name}"]
    if report.universe:
        args += [f"--ipalloc-range={report.universe}", "--ipalloc-init=observer"]
    if report.domain:
        args += [f"--dns-domain={report.domain}", "--dns-listen-address=127.0.0.1:53", "--resolv-conf=/dev/null"]
    args += [] if report.domain else ["--no-dns"]
    args += [] if report.has_discovery else ["--no-discovery"]
    return [*args, *addresses_of_others(report)]
