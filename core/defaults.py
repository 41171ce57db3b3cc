"""Names and paths that weave shares with other programs on a host, or the agent with the commands.

This module imports only the standard library, so that every command may read it without delay.
"""

from __future__ import annotations

RUNTIME_DIRECTORY = "/var/run/weave"
"""Directory of the sockets, unless WEAVE_RUNTIME_DIR says otherwise."""
DOCKER_BRIDGE = "docker0"
"""Docker's own bridge, unless DOCKER_BRIDGE says otherwise."""
OTHER_DOCKER_BRIDGES = ("docker_gwbridge", "br-*")
"""The bridges of Docker's other networks."""
DOCKER_ADDRESS = "unix:///var/run/docker.sock"
"""Address of the Docker daemon, unless DOCKER_HOST says otherwise."""
DOCKER_IDENT_PREFIX = "docker-"
"""Prefix of the names under which addresses are allocated to Docker's networks. Each address has a name of its own."""
COPIED_RECORDS = "weave:migration"
"""The holder of DNS records that were copied across the migration gateway, on both sides."""
SLEEVE_DEVICE = "weave-sleeve"
"""The TAP device through which the sleeve process exchanges frames with the kernel."""
NAME_SERVER, NAME_SERVER_IPV6 = "169.254.53.53", "fd77:6561:7665::53"
"""Where containers ask for names, on every host. `datapath/bpf/weave.bpf.c` has these addresses, too."""
DNS_NO_RECURSION_ADDRESS = "169.254.53.54"
"""There the DNS server refuses names outside the network, so that a container goes on to DNS servers of its own."""
DNS_SERVER_SUBNET = "169.254.53.52/30"
"""Contains both IPv4 addresses."""
DNS_SERVER_DEVICE = "weave-names"
"""The port of the bridge that leads to these addresses."""
DNS_SERVER_HOST_PORT = 6753
"""The port of the DNS server's sockets at the host's own addresses. Clients see port 53."""
MTU_MIN = 576
"""Bytes that every IPv4 host accepts; see `--mtu`."""
MTU_MIN_IPV6 = 1280
"""Linux disables IPv6 on an interface with a smaller MTU (RFC 8200 §5)."""
MTU_OVERHEAD = 124
"""Bytes of an underlay packet that are reserved for headers: enough for VXLAN in ESP (87), and for the encrypted sleeve
(114) even with eight bytes of PPPoE. With Ethernet's 1500 bytes the MTU is 1376, as in Weave Net."""
