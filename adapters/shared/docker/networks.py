"""Reads what Docker reports about a network. The CLI imports this module, so it uses only the standard library."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from adapters.shared.docker.container import Json, NetworkSettings

NAMED_DRIVER = "weavenet"
"""The driver whose networks span hosts by their name."""
DRIVERS = ("weave", NAMED_DRIVER, "weavemesh")
"""The names of the plugin's network drivers."""
DNS = "works.weave.dns"
"""The network option that, if false, leaves DNS to Docker alone: containers get no relay."""
MULTICAST = "works.weave.multicast"
"""The network option that adds a multicast route to containers."""
RANGE_ADVICE = (
    "run 'weave set --network-range CIDR' on all hosts, with a range that none of them uses; a network keeps its "
    "subnet while any host has a container in it, so then run 'docker compose down' (or stop those containers) on all "
    "hosts, and only then start them again"
)
"""The remedy for a route inside `--network-range`."""
TRUE = ("", "1", "t", "T", "true", "TRUE", "True")
FALSE = ("0", "f", "F", "false", "FALSE", "False")
"""The values that Go's ParseBool accepts. An option without a value counts as true."""
KEPT = ("IPAMConfig", "Links", "Aliases", "DriverOpts", "GwPriority")
"""The endpoint settings that the user defines."""


class Network(NamedTuple):
    """The properties of a Docker network that a container's description depends on."""

    name: str
    is_ours: bool = False
    is_internal: bool = False
    wants_relay: bool = True
    is_named: bool = False
    """It spans hosts by its name."""
    is_bridge: bool = False
    is_known: bool = True
    """Otherwise only its name is, as while Docker's API is down."""


class Join(NamedTuple):
    """An endpoint that is entering a container, as the plugin reports it to the agent."""

    endpoint: str
    network_id: str
    network_name: str
    wants_relay: bool
    sandbox: str
    """The path of the container's network namespace, which may not exist yet."""
    directory: str
    """The daemon's data directory, which has the container's configuration."""
    container: str = ""
    """The container's ID; empty while it is not identified."""
    is_named: bool = False
    is_internal: bool = False
    """Also true if the plugin does not know."""

    @property
    def network(self) -> Network:
        """The network, as far as the plugin knows it."""
        name = self.network_name or self.network_id
        return Network(
            name, is_ours=True, is_internal=self.is_internal, wants_relay=self.wants_relay, is_named=self.is_named
        )

    def is_on(self, key: str, settings: NetworkSettings) -> bool:
        """Return whether stored settings are those of this network. Before its first start, they lack its ID."""
        return key == self.network_name or self.network_id in (key, settings.network_id)


def network_of(details: Json, drivers: Collection[str] = DRIVERS) -> Network:
    """Return the properties of a network that Docker has inspected."""
    wants_relay = str((details.get("Options") or {}).get(DNS)) not in FALSE
    name, is_named = str(details.get("Name")), details.get("Driver") == NAMED_DRIVER
    is_internal, is_bridge = bool(details.get("Internal")), details.get("Driver") == "bridge"
    return Network(name, is_ours(details, drivers), is_internal, wants_relay, is_named, is_bridge)


def is_ours(network: Json, drivers: Collection[str] = DRIVERS) -> bool:
    """Return whether a network, as Docker lists or inspects it, uses the plugin."""
    return network.get("Driver") in drivers


def has_multicast(options: Mapping[str, object]) -> bool:
    """Return whether a network of the driver `weavenet` with these options gives its containers a multicast route."""
    return str(options.get(MULTICAST, "")) not in FALSE


def settings_to_keep(container: str, settings: Json) -> Json:
    """Return the settings of a container on one network that must be kept when it is connected again."""
    kept = {name: settings[name] for name in KEPT if settings.get(name)}
    # Docker adds the short ID as an alias itself.
    kept["Aliases"] = [alias for alias in kept.get("Aliases", ()) if not container.startswith(alias)]
    # Only Docker's files tell the user's MAC address from a generated one.
    if mac := settings.get("DesiredMacAddress"):
        kept["MacAddress"] = mac
    return kept
