"""Docker's default socket and bridges, and the names of its networks and labels."""

DOCKER_BRIDGE = "docker0"
"""Docker's default bridge, unless DOCKER_BRIDGE overrides it."""
GATEWAY_NETWORK = "docker_gwbridge"
"""Docker adds an interface on this network if no other has a gateway. Inspecting the container does not show it."""
OTHER_DOCKER_BRIDGES = (GATEWAY_NETWORK, "br-*")
"""The bridges of Docker's other networks."""
DOCKER_ADDRESS = "unix:///var/run/docker.sock"
"""The address of the Docker daemon, unless DOCKER_HOST overrides it."""
DOCKER_NETWORK = "weave"
"""The Docker network that the plugin creates."""
BUILTIN_NETWORKS = ("bridge", "host", "none")
"""Docker's predefined networks, which use no plugin, and on which it resolves no names."""
ENDPOINT = "endpoint-"
"""Prefix of the identity under which an interface on a network of the plugin is attached; its endpoint ID follows."""
COMPOSE_PREFIX = "com.docker.compose."
COMPOSE_PROJECT, COMPOSE_SERVICE = f"{COMPOSE_PREFIX}project", f"{COMPOSE_PREFIX}service"
"""The labels that Compose gives each container."""
CHANGES_LABEL = "works.weave.changes"
"""The label in which the proxy records its changes to a container's settings. It is never published."""
SHORT_ID_SIZE = 12
"""The length of a short ID, as Docker displays it. Container names that stand in for an ID are truncated likewise."""
