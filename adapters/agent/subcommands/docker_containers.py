"""Restores the DNS settings and shims of Docker containers, so that they keep working without weavenet.

A shim is the entrypoint that the Docker proxy adds to delay a container's start until it is attached. `weave stop`,
`weave reset` and the removal of the package use this module.
"""

import asyncio
import shlex

from adapters.agent.children.shims import install_shims
from adapters.shared.command_line import Failure, print_stderr
from adapters.shared.dns.container_resolv_conf import restored, uses_weave_dns
from adapters.shared.dns.container_resolv_conf_file import change_resolv_conf
from adapters.shared.docker.client import Docker, DockerError, Missing
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.etc_hosts import BEGIN, HostsError, change_file, hosts_text, merged, without_dns
from adapters.shared.docker.proxy import SHIM, ProxyError, tls_contexts
from adapters.shared.options.settings import Settings
from core.defaults import DNS_SERVER, DOCKER_NETWORK

TIMEOUT_S = 5.0
"""The timeout for Docker API requests. A hung daemon must not keep weavenet from stopping."""
SHIM_KEPT = """\
Containers that were created through the proxy now start without the network. They still need {0} to start.
After removing the last of them, run: rm -r {0}"""


def restore_dns_servers(settings: Settings) -> None:
    """Restore Docker's DNS servers in running containers, and let each resolve its own hostname without weavenet."""
    for container in asyncio.run(_containers(settings, only_running=True)):
        _restore(container, is_for_good=False)


def release(settings: Settings) -> None:
    """Let containers run without the overlay from now on, and print what the user must still do. Raises: Failure."""
    shim = settings.data / "shim"
    if shim.is_dir():
        try:
            install_shims(shim, is_waiting=False)
        except ProxyError as error:
            raise Failure(f"containers would wait for the network forever: {error}; fix that and retry") from error
    containers = asyncio.run(_containers(settings, only_running=False))
    if shim.is_dir() and any(container.entrypoint[:1] == (SHIM,) for container in containers):
        print(SHIM_KEPT.format(shlex.quote(str(shim))))
    for container in containers:
        _restore(container, is_for_good=True)
        if problem := _remaining_dependency(container, settings.config.domain):
            print_stderr(f"WARNING: container {container.name} {problem}")


def _restore(container: DockerContainer, *, is_for_good: bool) -> None:
    if not container.state.pid:
        return
    own_entries = hosts_text(container.hostname, container.domainname, [container.bridge_address or "127.0.1.1"])

    def change_hosts(text: str) -> str:
        return merged(text, own_entries) if is_for_good and BEGIN in text else without_dns(text)

    try:
        # Either file may be the user's own, or that of another container.
        if container.id in container.resolv_conf_path:
            change_resolv_conf(container, lambda text, _: restored(text) if uses_weave_dns(text) else text)
        if container.id in container.hosts_path and container.entrypoint[:1] == (SHIM,):
            change_file(container.hosts_path, container.id, "hosts", change_hosts)
    except HostsError as error:
        print_stderr(f"WARNING: DNS may not work in container {container.name} until it is restarted: {error}")


def _remaining_dependency(container: DockerContainer, domain: str) -> str:
    """Return how a container's configuration still depends on weavenet and what to do; empty if it does not."""
    if DOCKER_NETWORK in container.networks:
        return "is on the Docker network weave and cannot start without weavenet: recreate it on another network"
    servers = container.dns_servers
    if len(servers) == 1 and (servers[0] == DNS_SERVER or domain in container.dns_search):
        return f"is configured to use weavenet's DNS server {servers[0]} and cannot resolve names: recreate it"
    return ""


async def _containers(settings: Settings, *, only_running: bool) -> list[DockerContainer]:
    """Return the containers of the Docker daemon that the agent watched; none if it does not respond."""
    if settings.proxy is None:
        return []
    try:
        context = tls_contexts(settings.proxy)[1]
        docker = Docker(settings.proxy.docker, context, timeout_s=TIMEOUT_S, only_if_running=True)
        containers = await (docker.running() if only_running else docker.existing())
    except DockerError, ProxyError:
        # Containers stop with their daemon, which rewrites their files when it starts them.
        return []
    return list(filter(None, await asyncio.gather(*(_inspect(docker, container) for container in containers))))


async def _inspect(docker: Docker, container: str) -> DockerContainer | None:
    try:
        return await docker.container(container)
    except DockerError as error:
        if not isinstance(error, Missing):
            print_stderr(f"WARNING: DNS may not work in container {container[:12]} until it is restarted: {error}")
        return None
