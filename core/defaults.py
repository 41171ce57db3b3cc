"""Default ports, names, paths and intervals that the agent, the commands and other programs on the host share.

This module imports only the standard library, so that it adds nothing to a command's startup time.
"""

from __future__ import annotations

PORT = 6783
"""The TCP and UDP port for peers, as in Weave Net."""
VXLAN_PORT = PORT + 1
"""Always the port after the control port, as in Weave Net; peers derive it from each other's address."""
HTTP_ADDRESS = "127.0.0.1:6784"
"""The web UI and the read-only API."""
STATUS_PORT = 6782
STATUS_ADDRESS = f"127.0.0.1:{STATUS_PORT}"
"""Status, report and metrics."""
METRICS_ADDRESS = f"0.0.0.0:{STATUS_PORT}"
"""Metrics on Kubernetes nodes and in the managed Docker plugin, where the status address is disabled."""
PROXY_PORT = 12375
"""The Docker proxy's port if the daemon is on TCP."""
CONNECTION_LIMIT = 200

DEFAULT_RANGE = "10.32.0.0/12"
BRIDGE = "weave"
IFNAME = "ethwe"
"""The interface in a container. Docker appends a number to it on its own networks."""

DATA_DIRECTORY = "/var/lib/weave"
"""The directory of the journal and the saved configuration, unless WEAVE_DATA_DIR is set."""
RUNTIME_DIRECTORY = "/var/run/weave"
"""The directory of the Unix sockets, unless WEAVE_RUNTIME_DIR overrides it."""
CONTROL_SOCKET, PROXY_SOCKET = "control.sock", "weave.sock"
"""The sockets of the agent and of the Docker proxy, in the runtime directory."""

DOCKER_BRIDGE = "docker0"
"""Docker's default bridge, unless DOCKER_BRIDGE overrides it."""
OTHER_DOCKER_BRIDGES = ("docker_gwbridge", "br-*")
"""The bridges of Docker's other networks."""
DOCKER_ADDRESS = "unix:///var/run/docker.sock"
"""The address of the Docker daemon, unless DOCKER_HOST overrides it."""
DOCKER_NETWORK = "weave"
"""The Docker network that the plugin creates."""

DOCKER_IDENT_PREFIX = "docker-"
"""Prefix of the names under which addresses are allocated to Docker's networks. Each address has a name of its own."""
EXPOSED_HOLDER = "weave:expose"
"""The holder of the host's own addresses."""
EXTERN = "weave:extern"
"""The holder of DNS records that belong to no container."""
EXPORT_HOLDER = "weave:export"
"""The holder of the DNS records of exported services."""
COPIED_RECORDS = "weave:migration"
"""The holder of DNS records that were copied across the migration gateway, on both sides."""

SLEEVE_DEVICE = "weave-sleeve"
"""The TAP device through which the sleeve process exchanges frames with the kernel."""

DNS_DOMAIN = "weave.local."
DNS_TTL_S = 1
DNS_PORT = 53
NAME_SERVER, NAME_SERVER_IPV6 = "169.254.53.53", "fd77:6561:7665::53"
"""The DNS server's address for containers, on every host. `datapath/bpf/weave.bpf.c` also defines these addresses."""
DNS_NO_RECURSION_ADDRESS = "169.254.53.54"
"""At this address the DNS server refuses external names, so that a container falls back to its own DNS servers."""
DNS_SERVER_SUBNET = "169.254.53.52/30"
"""Contains both IPv4 addresses."""
DNS_SERVER_DEVICE = "weave-names"
"""The bridge port behind which these addresses are reached."""
DNS_SERVER_HOST_PORT = 6753
"""The port of the DNS server's sockets at the host's own addresses. Clients see port 53."""

ETHERNET_MTU = 1500
MTU_MIN = 576
"""Bytes that every IPv4 host accepts; see `--mtu`."""
MTU_MIN_IPV6 = 1280
"""Linux disables IPv6 on an interface with a smaller MTU (RFC 8200 §5)."""
MTU_OVERHEAD = 124
"""Bytes of an underlay packet that are reserved for headers: enough for VXLAN in ESP (87), and for the encrypted sleeve
(114) even with eight bytes of PPPoE. With Ethernet's 1500 bytes the MTU is 1376, as in Weave Net."""
MTU_DEFAULT = ETHERNET_MTU - MTU_OVERHEAD

ESP_REKEY_MS = 3_600_000
"""The lifetime of an ESP key."""
ESP_REKEY_BYTES = 1 << 36
"""The volume after which an ESP key is replaced. 64 GiB are 2^32 AES blocks, which keeps AES-GCM's distinguishing
bound (blocks squared over 2^129) at 2^-65. Traffic until the next kernel dump, at most a minute later, costs a few
bits of that. It is also at most 2^30 packets, because a VXLAN packet has at least 64 bytes."""
