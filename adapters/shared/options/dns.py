"""Defines the DNS server's options, and encodes them as one command-line argument for its process."""

import json
from dataclasses import asdict, dataclass

from core.defaults import BRIDGE, DNS_DOMAIN, DNS_PORT, DNS_TTL_S, DOCKER_BRIDGE

FALLBACK_TIMEOUT_MS = 5_000
"""As in Weave Net. Resolvers wait as long."""
RESOLV_CONF = "/etc/resolv.conf"


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """All options of the DNS server, with their defaults."""

    domain: str = DNS_DOMAIN
    """The weave domain, absolute and in lower case."""
    ttl_s: int = DNS_TTL_S
    """The negative caching TTL."""
    host: str = ""
    """The IP address to listen on; 0.0.0.0 or :: for all.

    If it is empty, the address of `docker_bridge` is used, or without Docker those of `bridge`.
    """
    port: int = DNS_PORT
    """For UDP and TCP."""
    bridge: str = BRIDGE
    """Name of weavenet's bridge."""
    timeout_ms: int = FALLBACK_TIMEOUT_MS
    """The timeout for each upstream server."""
    resolv_conf: str = RESOLV_CONF
    """The file that lists the upstream servers."""
    docker_bridge: str = DOCKER_BRIDGE

    def to_text(self) -> str:
        """Return the options as one line, which `options_of` reads."""
        return json.dumps(asdict(self))


def options_of(text: str) -> ServerOptions:
    """Parse the output of `to_text`."""
    return ServerOptions(**json.loads(text))
