"""Checks whether this host's programs resolve the names of containers, for `weave expose` and `weave doctor`.

A registration proves nothing: `resolv.conf` may bypass systemd-resolved, and mDNS may claim all of `.local`. So the
check is a real lookup through the C library, of a name that only our listener on loopback has.
"""

import json
import shlex
from pathlib import Path
from typing import NamedTuple

from adapters.shared.agent_client import RouteNotFound, send_request
from adapters.shared.dns import systemd_resolved
from adapters.shared.dns.systemd_resolved import SERVER, Registration
from adapters.shared.peer_address import start_lookups
from core.defaults import DNS_CHECK_LABEL, DNS_LOOPBACK_ADDRESS, DNS_SERVER, DNS_SERVER_HOST_PORT
from core.health.diagnostic import INFO, OK, WARNING, Finding
from core.health.problems import Problem

ROUTE = "/host-dns"
TIMEOUT_S = 10.0


class HostDns(NamedTuple):
    """The agent's response."""

    bridge: str
    zones: list[str]
    """The domain, and then the reverse zones; empty unless the host is exposed and has a DNS server."""
    registration: str
    """A value of `Registration`."""


def check_host_lookup(control_socket: Path | str) -> Finding | None:
    """Return the result of a lookup; None if the host is not meant to resolve containers. Raises: AgentError."""
    try:
        state = HostDns(**json.loads(send_request(control_socket, "GET", ROUTE, timeout_s=TIMEOUT_S)))
    except RouteNotFound:
        # The host is a Kubernetes node.
        return None
    if not state.zones:
        return None
    domain = state.zones[0]
    name = f"{DNS_CHECK_LABEL}.{domain}"
    if DNS_SERVER in start_lookups([name])()[name].addresses:
        return Finding(OK, "names", f"this host's programs resolve names in {domain}")
    # A host with another resolver works as it was set up to.
    verdict = INFO if state.registration in (Registration.UNAVAILABLE, Registration.OTHER_SERVER) else WARNING
    result = f"this host's programs do not resolve names in {domain}"
    return Finding(verdict, "names", result, _advice(state), kind=Problem.HOST_DNS)


def _advice(state: HostDns) -> str:
    match state.registration:
        case Registration.REGISTERED:
            return (
                "systemd-resolved resolves them, but programs do not query it: link /etc/resolv.conf to "
                "/run/systemd/resolve/stub-resolv.conf, and keep mDNS from claiming the domain, in /etc/nsswitch.conf "
                "and /etc/mdns.allow"
            )
        case Registration.OTHER_SERVER:
            return (
                f"{state.bridge} has another DNS server in systemd-resolved, so weavenet has changed nothing; to "
                f"replace that server, run 'resolvectl revert {state.bridge}'"
            )
        case Registration.NOT_WANTED:
            return f"the DNS server cannot listen on {SERVER}; see 'weave status'"
        case Registration.FAILED:
            return "see 'systemctl status systemd-resolved'"
    return _resolvectl_advice(state) if systemd_resolved.is_available() else _dnsmasq_advice(state)


def _resolvectl_advice(state: HostDns) -> str:
    settings = systemd_resolved.link_settings(state.zones)
    commands = (shlex.join(("resolvectl", name, state.bridge, *values)) for name, values in settings.items())
    text = "an agent in a container cannot configure systemd-resolved, so run these commands after each boot:"
    return "\n    ".join((text, *commands))


def _dnsmasq_advice(state: HostDns) -> str:
    domain = state.zones[0]
    text = (
        "weavenet configures only systemd-resolved. With dnsmasq, put these lines in /etc/dnsmasq.d/weave.conf, and "
        "restart it. With NetworkManager, put them in /etc/NetworkManager/dnsmasq.d/weave.conf, set 'dns=dnsmasq' "
        "under [main] in NetworkManager.conf, and reload it:"
    )
    server = f"server=/{domain}/{DNS_LOOPBACK_ADDRESS}#{DNS_SERVER_HOST_PORT}"
    # With `stop-dns-rebind`, dnsmasq otherwise drops responses with private addresses.
    return "\n    ".join((text, server, f"rebind-domain-ok=/{domain}/"))
