"""Protects the read-only HTTP listener against cross-site requests and DNS rebinding; `guarded` wraps the handlers.

A web page on another site can make the browser send requests to 127.0.0.1, and can even read the responses if its own
host name resolves there (DNS rebinding). Both are detectable from headers that browsers set: `Host`, `Origin` and
`Sec-Fetch-Site`. Other programs can forge these headers, but they belong to local users, who have read access anyway.
"""

import ipaddress
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from aiohttp import web

from adapters.agent.part import Handler

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
"""Security headers for every response. They forbid cross-origin and inline content, script injection, and framing."""
HOST = re.compile(r"(\[(?P<ipv6>[0-9a-f:.]+)\]|(?P<name>[^\[\]:@\s]+))(:[0-9]+)?")
"""A Host header, in lower case."""
OWN_SITES = ("", "none", "same-origin")
"""The values of `Sec-Fetch-Site` for a request that is not cross-origin. Older browsers do not send the header."""


def guarded(handler: Handler, listens_on: str, names: Collection[str] = ()) -> Handler:
    """Wrap a handler so that it rejects cross-origin requests and adds the security headers.

    `listens_on` is the host part of the listening address; `names` are further accepted host names.
    """

    async def guarded_handler(request: web.Request) -> web.StreamResponse:
        refusal = why_refused(request.headers, listens_on, names)
        response = web.Response(status=403, text=f"{refusal}\n") if refusal else await handler(request)
        if not response.prepared:
            response.headers.update(HEADERS)
        return response

    return guarded_handler


def why_refused(headers: Mapping[str, str], listens_on: str, names: Collection[str] = ()) -> str:
    """Return why a request is refused; empty if it is allowed. `listens_on` is the host part of `--http-addr`."""
    host = headers.get("Host", "")
    if not is_ours(host, listens_on, names):
        return f"host name {host[:100]!r} is not allowed: use the IP address, or add the name to --http-names"
    origin = headers.get("Origin", "")
    if origin and origin.partition("://")[2] != host:
        return f"cross-origin request from {origin[:100]!r} is not allowed"
    # Top-level navigation from another site is allowed: the user sees the destination, and that site cannot read the
    # response.
    is_navigation = headers.get("Sec-Fetch-Mode") == "navigate" and headers.get("Sec-Fetch-Dest") == "document"
    if headers.get("Sec-Fetch-Site", "") not in OWN_SITES and not is_navigation:
        return "cross-site requests are not allowed"
    return ""


def is_loopback(listens_on: str) -> bool:
    """Return whether only this machine can reach the address on which the server listens."""
    address = _address(listens_on.strip("[]"))
    return listens_on == "localhost" or (address is not None and address.is_loopback)


def is_ours(host: str, listens_on: str, names: Collection[str] = ()) -> bool:
    """Return whether a Host header is allowed: `localhost`, one of `names`, or an IP address.

    A loopback listener accepts only loopback addresses. Others accept any address, because they may be behind NAT.
    """
    name = _name_of(host)
    if not name:
        # Only programs that use HTTP/1.0 omit the header; browsers never do.
        return host == ""
    if name in ("localhost", listens_on.lower(), *map(_name_of, names)):
        return True
    address = _address(name)
    return address is not None and (address.is_loopback or not is_loopback(listens_on))


def local_hostnames(hostname: str, etc: Path = Path("/etc")) -> tuple[str, ...]:
    """Return this host's names: its host name, its short name alone and in each search domain, and /etc/hosts aliases.

    DNS is not queried, because the response may take seconds and cannot be trusted.
    """
    short = hostname.partition(".")[0]
    names = [hostname, short, f"{short}.local"]
    for keyword, *domains in _lines(etc / "resolv.conf"):
        if keyword in ("search", "domain"):
            names += [f"{short}.{domain}" for domain in domains]
    for _, *aliases in _lines(etc / "hosts"):
        if hostname in aliases or short in aliases:
            names += aliases
    return tuple(names)


def _lines(file: Path) -> list[list[str]]:
    """Return the words of each line, without comments; none if the file cannot be read."""
    try:
        text = file.read_text(encoding="utf-8-sig", errors="replace")
    except OSError:
        return []
    return [fields for line in text.splitlines() if (fields := line.partition("#")[0].split())]


def _name_of(host: str) -> str:
    """Return the name or address in a Host header, without port and brackets; empty if the header is malformed."""
    match = HOST.fullmatch(host.lower())
    return "" if match is None else match["ipv6"] or match["name"].removesuffix(".")


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
