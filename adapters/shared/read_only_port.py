"""Queries the agent's read-only HTTP port, for users who may not open its control socket.

Any local user may listen on a free TCP port, so `weave env`, `config` and `dns-args`, whose output configures Docker,
do not use this module.
"""

import os
import re
import time
from functools import cache, partial
from itertools import pairwise

from adapters.shared.agent_process import OPTIONS
from adapters.shared.http_client import exchange
from adapters.shared.http_message import Answer
from core.defaults import HTTP_ADDRESS

FORBIDDEN, UNAVAILABLE = 403, 503
RETRY_DELAYS_S = (0.25, 0.5, 1.0)
"""The pauses before a request is repeated, while the agent refuses it because it is busy."""
LOOPBACK = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]", "::": "[::1]"}
"""The address at which to reach a listener on all addresses."""
IDENTIFY_TIMEOUT_S = 20.0
"""The timeout for the first request, which shows whether an agent listens at the address at all."""


class Unavailable(Exception):
    """The port cannot answer a request. The message is empty if the request itself requires root."""


def get(runtime: str, route: str, timeout_s: float | None) -> Answer:
    """Return the response of the agent that has this runtime directory. Raises: Unavailable."""
    address = _address(runtime)
    if not re.fullmatch(r".+:[0-9]{1,5}", address):
        raise Unavailable
    missing = f"no agent responds on {address}; it may be stopped, or have another --http-addr (set WEAVE_HTTP_ADDR)"
    try:
        if not _is_agent(address):
            raise Unavailable(missing)
        status, body = _get(address, route, timeout_s)
    except (OSError, OverflowError, UnicodeError) as error:
        raise Unavailable(missing) from error
    if status == FORBIDDEN:
        raise Unavailable
    return status, body


def _address(runtime: str) -> str:
    """Return `--http-addr`. The agent's options are readable only where the Docker proxy has opened the directory."""
    address = os.environ.get("WEAVE_HTTP_ADDR", HTTP_ADDRESS)
    try:
        with open(os.path.join(runtime, OPTIONS), encoding="utf-8") as file:
            args = file.read().split("\0")
    except OSError, UnicodeError:
        args = []
    for arg, following in pairwise((*args, "")):
        option, equals, value = arg.partition("=")
        if option in ("-http-addr", "--http-addr"):
            address = value if equals else following
    host, colon, port = address.rpartition(":")
    return f"{LOOPBACK.get(host, host)}{colon}{port}"


@cache
def _is_agent(address: str) -> bool:
    """Tell an agent from Weave Net's router, or another program on the port. Raises: OSError, Unavailable."""
    status, version = _get(address, "/version", IDENTIFY_TIMEOUT_S)
    if status == UNAVAILABLE:
        raise Unavailable(f"the server on {address} is busy; try again later")
    return re.fullmatch(rb"[0-9]+\.[0-9]+\.[0-9]+\S*", version) is not None


def _get(address: str, route: str, timeout_s: float | None) -> Answer:
    # The listener rejects unknown host names, to prevent DNS rebinding.
    send = partial(exchange, f"tcp://{address}", "GET", route, timeout_s=timeout_s, host="localhost")
    for delay_s in RETRY_DELAYS_S:
        status, body = send()
        if status != UNAVAILABLE:
            return status, body
        time.sleep(delay_s)
    return send()
