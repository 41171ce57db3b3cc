"""The default DNS domain and TTL, and the addresses and ports of the DNS server."""

DNS_DOMAIN = "weave.local."
DNS_TTL_S = 1
DNS_PORT = 53
DNS_SERVER, DNS_SERVER_IPV6 = "169.254.53.53", "fd77:6561:7665::53"
"""The DNS server's address for containers, on every host. `datapath/bpf/weave.bpf.c` also defines these addresses."""
DNS_NO_RECURSION_ADDRESS = "169.254.53.54"
"""At this address the DNS server refuses external names, so that a container falls back to its own DNS servers."""
DNS_SERVER_SUBNET = "169.254.53.52/30"
"""Contains both IPv4 addresses."""
DNS_SERVER_HOST_PORT = 6753
"""The port of the DNS server's sockets at the host's own addresses. Clients see port 53."""
DNS_LOOPBACK_ADDRESS = "127.0.53.53"
"""The DNS server's address for the resolver of an exposed host, with `DNS_SERVER_HOST_PORT`. It forwards no query."""
DNS_CHECK_LABEL = "weavenet-dns-check"
"""At that address, this name in the domain always resolves to `DNS_SERVER`, so that the host's resolver can be
tested."""
DOCKER_DNS_SERVER = "127.0.0.11"
"""The address of Docker's embedded DNS server in a container. The sockets of our DNS relay are bound to it, too."""
DNS_RELAY_SOURCE = "127.0.0.12"
"""The source address of the queries that the DNS relay forwards to Docker's embedded server."""
