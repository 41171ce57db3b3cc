"""The commands that create a network that spans hosts, for the advice of the agent and of the Compose commands."""

from shlex import quote


def create_command(network: str) -> str:
    """Return the command that creates a network that spans hosts."""
    return f"docker network create --driver weavenet --ipam-driver null {quote(network)}"


def replace_bridge(bridge: str) -> str:
    """Return how to replace a bridge that `weave compose-up` does not convert, because no project owns it."""
    return (
        f"on each host, remove its containers, run 'docker network rm {quote(bridge)}' and '{create_command(bridge)}', "
        "and create them again; all containers on it then reach each other"
    )
