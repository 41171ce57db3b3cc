"""Warnings about unauthenticated access to the Docker daemon through the proxy. Pure functions.

Access to the daemon is equivalent to root on its host. A TCP listener of the proxy accepts anyone who can reach it,
unless it requires client certificates.
"""

from ipaddress import IPv6Address, ip_address

from adapters.shared.options.docker_proxy import ProxyOptions

ADVICE = "run 'weave set --tlsverify --tlscacert FILE --tlscert FILE --tlskey FILE'"


def warnings_of(options: ProxyOptions) -> list[str]:
    """Return the warnings to print at launch."""
    return [text for text in (alarm_of(options), notice_of(options)) if text]


def alarm_of(options: ProxyOptions) -> str:
    """Return an alarm about the addresses that are unauthenticated, or closed to prevent that; empty for none."""
    if options.tls_problem:
        text = f"the Docker proxy does not listen on TCP: {options.tls_problem}"
        return f"{text}; fix this, then run 'weave upgrade --force'"
    if options.tls_verify:
        return ""
    over_tcp = [address for address in options.listen if address.startswith("tcp://")]
    public = [address for address in over_tcp if not _is_loopback(address)]
    if public:
        text = f"anyone who can reach {' or '.join(public)} controls Docker at {options.docker} as root"
        return f"{text}: {ADVICE}, or set another -H"
    # A client certificate means that the daemon authenticates its clients, unless it is merely the listeners' own.
    has_certificate = options.docker_tls is not None and options.docker_tls[1] and options.docker_tls != options.tls
    if over_tcp and has_certificate:
        text = f"every user of this host controls Docker at {options.docker} without a certificate"
        return f"{text}, through {' or '.join(over_tcp)}: {ADVICE}"
    return ""


def notice_of(options: ProxyOptions) -> str:
    """Return a notice if the proxy serves only root, because it cannot verify client certificates."""
    is_over_tcp = any(address.startswith("tcp://") for address in options.listen)
    if options.docker_tls is None or options.tls is not None or is_over_tcp or not options.listen:
        return ""
    text = f"only root can reach Docker at {options.docker} through the proxy, at {options.listen[0]}"
    return f"{text}. To accept clients with certificates, {ADVICE}: the proxy's certificate must cover 127.0.0.1"


def _is_loopback(address: str) -> bool:
    """Return whether `tcp://HOST:PORT` is a loopback address. Names other than localhost may resolve to anything."""
    host = address.removeprefix("tcp://").rpartition(":")[0].strip("[]")
    try:
        ip = ip_address(host)
    except ValueError:
        return host == "localhost"
    mapped = ip.ipv4_mapped if isinstance(ip, IPv6Address) else None
    return (mapped or ip).is_loopback
