"""Says who reaches the Docker daemon through the proxy, where somebody does who should not.

Whoever reaches the daemon is root on its host. A TCP address of the proxy lets in everybody who reaches it, unless its
clients need a certificate. Pure.
"""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address

from adapters.shared.options.docker_proxy import ProxyOptions

ADVICE = "launch with --tlsverify --tlscacert FILE --tlscert FILE --tlskey FILE"


def warnings_of(options: ProxyOptions) -> list[str]:
    """Return what somebody who launches an agent should know."""
    return [text for text in (alarm_of(options), notice_of(options)) if text]


def alarm_of(options: ProxyOptions) -> str:
    """Say at which addresses strangers control Docker; empty if there are none."""
    if options.tls_verify:
        return ""
    over_tcp = [address for address in options.listen if address.startswith("tcp://")]
    beyond = [address for address in over_tcp if not _is_loopback(address)]
    if beyond:
        text = f"anyone who can reach {' or '.join(beyond)} controls Docker at {options.docker} as root"
        return f"{text}: {ADVICE}, or without this -H"
    # Shown to the daemon, which lets in nobody without one. If it is that of the listeners, it says nothing of clients.
    has_certificate = options.docker_tls is not None and options.docker_tls[1] and options.docker_tls != options.tls
    if over_tcp and has_certificate:
        text = f"every user of this host controls Docker at {options.docker} without a certificate"
        return f"{text}, through {' or '.join(over_tcp)}: {ADVICE}"
    return ""


def notice_of(options: ProxyOptions) -> str:
    """Say that the proxy serves root only, because it cannot ask its clients for certificates; empty if it can."""
    is_over_tcp = any(address.startswith("tcp://") for address in options.listen)
    if options.docker_tls is None or options.tls is not None or is_over_tcp or not options.listen:
        return ""
    text = f"only root can reach Docker at {options.docker} through the proxy, at {options.listen[0]}"
    return f"{text}. To accept clients with certificates, {ADVICE}: the proxy's certificate must cover 127.0.0.1"


def _is_loopback(address: str) -> bool:
    """Say whether only this host reaches an address `tcp://HOST:PORT`. A name may lead anywhere."""
    host = address.removeprefix("tcp://").rpartition(":")[0].strip("[]")
    try:
        found = ip_address(host)
    except ValueError:
        return host == "localhost"
    mapped = found.ipv4_mapped if isinstance(found, IPv6Address) else None
    return (mapped or found).is_loopback
