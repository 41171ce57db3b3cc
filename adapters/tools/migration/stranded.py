"""Names the containers that depend on weavenet, and will not work as before once a host has gone back to Weave Net."""

from collections.abc import Collection, Iterator, Mapping

from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.networks import DRIVERS, NAMED_DRIVER
from adapters.tools.migration.host import docker, inspect
from core.defaults import CHANGES_LABEL, DNS_SERVER

NO_DRIVER = (
    "these containers are on networks of the driver weavenet, which Weave Net lacks, so they will not start again: {}. "
    "Run 'weave compose-up --undo' for their projects before you go back, or else recreate them on other networks"
)
NO_DNS = (
    "these containers will not resolve the names of containers on other hosts: {}. Recreate them afterwards with the "
    "options that Weave Net's 'weave dns-args' prints"
)
OF_PROXY = (
    "these containers were created through weavenet's proxy, and will resolve container names only until they restart: "
    "{}. Recreate them afterwards"
)


def find_warnings(*, has_dns: bool) -> list[str]:
    """Return the warnings for this host, whose Weave Net may have run without DNS. Raises: DockerError."""
    drivers = {network["Name"]: network["Driver"] for network in docker("GET", "/networks")}
    containers = [inspect(item["Id"]) for item in docker("GET", "/containers/json?all=1")]
    return list(warnings(list(filter(None, containers)), drivers, has_dns=has_dns))


def warnings(containers: Collection[DockerContainer], drivers: Mapping[str, str], *, has_dns: bool) -> Iterator[str]:
    """Yield a warning for each kind of loss, with its containers. `drivers` are those of the networks, by name."""
    for loss in (NO_DRIVER, NO_DNS, OF_PROXY) if has_dns else (NO_DRIVER,):
        if names := sorted(container.name for container in containers if _loss_of(container, drivers) == loss):
            yield loss.format(", ".join(names))


def _loss_of(container: DockerContainer, drivers: Mapping[str, str]) -> str:
    used = [drivers.get(name) for name in container.networks]
    if NAMED_DRIVER in used:
        return NO_DRIVER
    # Weave Net's plugin gives a container no DNS server, so it needs one of its own.
    has_own_server = any(server != DNS_SERVER for server in container.dns_servers)
    if any(driver in DRIVERS for driver in used) and not has_own_server:
        return NO_DNS
    return OF_PROXY if CHANGES_LABEL in container.labels else ""
