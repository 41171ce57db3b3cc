"""Points a running container's `resolv.conf` at our DNS server, before the container gets its interface.

A container that also has other DNS servers, those of `--dns` or Docker's embedded one, gets a relay to them
(`adapters/shared/dns/relay.py`). Its file lists one server only, because musl queries all listed servers at once.
"""

from collections.abc import Sequence

from adapters.docker_proxy.rewrite_create import searched
from adapters.docker_proxy.user_settings import own_resolver
from adapters.shared.dns.container_resolv_conf import EMPTY_BLOCK, pointed, restored, search_of, servers_of
from adapters.shared.dns.container_resolv_conf_file import change_resolv_conf
from adapters.shared.dns.relay import Relay, relay_to
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.sandbox import namespace_of
from core.defaults import BUILTIN_NETWORKS, DNS_NO_RECURSION_ADDRESS, DOCKER_DNS_SERVER


def other_servers(inspected: DockerContainer, domain: str) -> list[str]:
    """Return the DNS servers that a container would use without weavenet; none for those of the host.

    On a user-defined network that is Docker's embedded server, which forwards to the user's servers itself.
    """
    return [DOCKER_DNS_SERVER] if _has_embedded(inspected) else own_resolver(inspected, domain)[0]


def relay_for(inspected: DockerContainer, dns_server: str, domain: str) -> Relay | None:
    """Return the relay that a container needs; None if it has no other DNS servers."""
    servers = other_servers(inspected, domain)
    # Where the proxy cannot write the file, it has put this address into the container's settings.
    is_in_settings = inspected.dns_servers[:1] == (DNS_NO_RECURSION_ADDRESS,)
    return relay_to(servers, namespace_of(inspected), DNS_NO_RECURSION_ADDRESS if is_in_settings else dns_server)


def write_resolver(inspected: DockerContainer, servers: Sequence[str], domain: str) -> None:
    """Rewrite the `resolv.conf` of a container. Raises: HostsError."""
    _, search = own_resolver(inspected, domain)

    def change(text: str, is_untouched: bool) -> str:
        # Docker 20.10 does not update its hash when it switches a container to the embedded server.
        is_dockers = is_untouched or (_has_embedded(inspected) and servers_of(text) == [DOCKER_DNS_SERVER])
        if not is_dockers and not text.startswith(EMPTY_BLOCK):
            # The container has rewritten the file, as VPN clients do, and `weave stop` left no empty block in it.
            return text
        existing_search = search_of(restored(text))
        ours = searched(inspected.hostname, inspected.domainname, domain, existing_search)
        return pointed(text, servers, existing_search if search else ours)

    change_resolv_conf(inspected, change)


def _has_embedded(inspected: DockerContainer) -> bool:
    return any(name not in BUILTIN_NETWORKS for name in inspected.networks)
