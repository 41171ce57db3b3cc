"""Docker's default socket and bridges, and the names of its networks and labels."""

DOCKER_BRIDGE = "docker0"
"""Docker's default bridge, unless DOCKER_BRIDGE overrides it."""
OTHER_DOCKER_BRIDGES = ("docker_gwbridge", "br-*")
"""The bridges of Docker's other networks."""
DOCKER_ADDRESS = "unix:///var/run/docker.sock"
"""The address of the Docker daemon, unless DOCKER_HOST overrides it."""
DOCKER_NETWORK = "weave"
"""The Docker network that the plugin creates."""
DOCKER_DRIVER, DOCKER_MESH_DRIVER = "weave", "weavemesh"
"""The names of the plugin's network drivers."""
BUILTIN_NETWORKS = ("bridge", "host", "none")
"""Docker's predefined networks, which use no plugin, and on which it resolves no names."""
