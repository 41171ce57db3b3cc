"""The default IP allocation range, and the pseudo container IDs for addresses and DNS records without a container."""

DEFAULT_RANGE = "10.32.0.0/12"
NETWORK_RANGE = "10.48.0.0/12"
"""The range from which named networks (`core.networks`) get their subnets."""
NETWORK_PREFIX = 22
"""The prefix length of each of these subnets."""

DOCKER_IDENT_PREFIX = "docker-"
"""Prefix of the names under which addresses are allocated to Docker's networks. Each address has a name of its own."""
RESERVED_IDENT_PREFIX = f"{DOCKER_IDENT_PREFIX}reserved-"
"""Prefix of those names for the addresses that such a network reserves, such as its gateway."""
EXPOSED_HOLDER = "weave:expose"
"""The holder of the host's own addresses."""
EXTERN = "weave:extern"
"""The holder of DNS records that belong to no container."""
EXPORT_HOLDER = "weave:export"
"""The holder of the DNS records of exported services."""
EXPORT_KEEPING_CLIENT_ADDRESS = "export-keep-client-address"
"""The HTTP API's kind of service for `--keep-client-address`."""
COPIED_RECORDS = "weave:migration"
"""The holder of DNS records that were copied across the migration gateway, on both sides."""
SLOT_SIZE = 16
"""The addresses of a slot in each named network (`core.ipam.slots`)."""
