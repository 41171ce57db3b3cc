"""Edits the text of a container's /etc/resolv.conf to use weavenet's DNS server, and undoes that edit. Does no I/O.

The new lines go at the top, and Docker's lines for servers and search domains are commented out, so that `restored` can
recover them when weavenet stops. Docker rewrites the file whenever the container starts, so an edit lasts only until
then.
"""

from collections.abc import Sequence

from adapters.shared.docker.etc_hosts import BEGIN, BLOCK, END
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_IPV6, DOCKER_DNS_SERVER

REPLACED = "# replaced by Weave: "
EMPTY_BLOCK = f"{BEGIN}\n{END}\n"


def dns_servers(configured: Sequence[str], ours: str) -> list[str]:
    """Return the DNS servers of a container without a relay. Ours comes first, or the user's would answer NXDOMAIN."""
    users = [server for server in configured if server not in (ours, DNS_NO_RECURSION_ADDRESS)]
    return [DNS_NO_RECURSION_ADDRESS, *users] if users and ours not in configured else [ours, *users]


def pointed(text: str, servers: Sequence[str], search: Sequence[str]) -> str:
    """Return a file with other DNS servers and search domains, and the same options."""
    ours = [f"nameserver {server}" for server in servers] + ([f"search {' '.join(search)}"] if search else [])
    lines = original(text).splitlines()
    theirs = [REPLACED + line if line.startswith(("nameserver", "search", "domain")) else line for line in lines]
    return "\n".join((BEGIN, *ours, END, *theirs, ""))


def restored(text: str) -> str:
    """Return a file with Docker's lines restored. An empty block remains, for the next agent to fill."""
    return BLOCK.sub(EMPTY_BLOCK, text).replace(REPLACED, "")


def original(text: str) -> str:
    """Return a file without any of our changes."""
    return BLOCK.sub("", restored(text))


def uses_weave_dns(text: str) -> bool:
    """Return whether our DNS server is the first one in a file, directly or through a relay."""
    if text.startswith(f"{BEGIN}\nnameserver {DOCKER_DNS_SERVER}\n"):
        return True
    return any(server in (DNS_SERVER, DNS_NO_RECURSION_ADDRESS, DNS_SERVER_IPV6) for server in servers_of(text)[:1])


def servers_of(text: str) -> list[str]:
    """Return the DNS servers in a file."""
    return [fields[1] for fields in map(str.split, text.splitlines()) if fields[:1] == ["nameserver"] and fields[1:]]


def search_of(text: str) -> tuple[str, ...]:
    """Return the search domains in a `resolv.conf`. The last line wins."""
    domains: tuple[str, ...] = ()
    for line in text.splitlines():
        fields = line.split()
        if fields and fields[0] in ("search", "domain"):
            domains = tuple(field for field in fields[1:] if field != ".")
    return domains
