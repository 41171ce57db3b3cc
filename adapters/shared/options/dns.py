"""The options of the name server, which it gets as one argument when it starts."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from core.defaults import DOCKER_BRIDGE

DNS_PORT = 53
FALLBACK_TIMEOUT_MS = 5_000
"""As in Weave Net. Resolvers wait as long."""
RESOLV_CONF = "/etc/resolv.conf"


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """All options. Without a choice of the user, they have these values."""

    domain: str = "weave.local."
    """The weave domain, absolute and in lower case."""
    ttl_s: int = 1
    """How long resolvers may cache the answer that a name does not exist."""
    host: str = ""
    """Numeric address of the host to listen on; 0.0.0.0 or :: for all of that family. If it is empty, that is the
    address of `docker_bridge`, or without Docker those of `bridge`."""
    port: int = DNS_PORT
    """For UDP and TCP."""
    bridge: str = "weave"
    """Name of weavenet's bridge."""
    timeout_ms: int = FALLBACK_TIMEOUT_MS
    """How long an upstream server may take to answer."""
    resolv_conf: str = RESOLV_CONF
    """The file that lists the upstream servers."""
    docker_bridge: str = DOCKER_BRIDGE

    def to_text(self) -> str:
        """Return the options as one line, which `options_of` reads."""
        return json.dumps(asdict(self))


def options_of(text: str) -> ServerOptions:
    """Read options that `to_text` has written."""
    return ServerOptions(**json.loads(text))
