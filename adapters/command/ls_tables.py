"""Formats `weave ls` for a terminal: tables of hosts, projects and containers, and the problems."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from adapters.command.host_list import LOCKED, Item, admitted_by, kind_of, named_networks
from core.defaults import DOCKER_NETWORK
from core.health.link_quality import LinkQuality, loss_text, round_trip_text
from core.wording.tables import aligned

EMPTY = "-"
_HOST_COLUMNS: Mapping[str, Callable[[Item], str]] = {
    "HOST": lambda host: host["NickName"],
    "STATE": lambda host: f"via {host['Via']}" if host["Via"] else host["State"],
    "ADDRESS": lambda host: host["Address"],
    "TRANSPORT": lambda host: host["Transport"],
    "ENCRYPTED": lambda host: {True: "yes", False: "no", None: ""}[host["Encrypted"]],
    "RTT": lambda host: round_trip_text(_quality(host)),
    "LOSS": lambda host: loss_text(_quality(host)),
    "CONTAINERS": lambda host: str(len(host["Containers"])),
    "VERSION": lambda host: host["Version"],
    "ADMITTED BY": admitted_by,
    "KIND": kind_of,
}
_CONTAINER_COLUMNS: Mapping[str, Callable[[Item], str]] = {
    "CONTAINER": lambda container: container["Name"],
    "HOST": lambda container: container["Host"],
    "NETWORKS": lambda container: ", ".join(container["Networks"]),
    "ADDRESSES": lambda container: " ".join(container["Addresses"]),
    "DNS NAMES": lambda container: " ".join(_dns_names(container)),
    "STATE": lambda container: container["State"],
}
_PROJECT_COLUMNS: Mapping[str, Callable[[Item], str]] = {
    "PROJECT": lambda service: service["Project"],
    "SERVICE": lambda service: service["Service"],
    "REPLICAS": lambda service: "completed" if service["Completed"] else f"{service['Ready']}/{service['Total']} ready",
    "HOSTS": lambda service: ", ".join(service["Hosts"]),
    "NETWORKS": lambda service: ", ".join(service["Networks"]),
}
_CLAIM_COLUMNS: Mapping[str, Callable[[Item], str]] = {
    "PROJECT": lambda claim: claim["Project"],
    "SERVICE": lambda claim: claim["Service"],
    "DATA LAST USED ON": lambda claim: f"{claim['Host']} ({claim['Peer']})",
    "STORAGE": lambda claim: ", ".join(claim["Used"]),
    "MISSING": lambda claim: ", ".join(claim["Missing"]),
}


def host_table(hosts: Sequence[Item]) -> list[str]:
    """Return the lines of the table of hosts, and whether the network is locked."""
    return [*_table(_HOST_COLUMNS, hosts), *([LOCKED] if hosts[0].get("Locked") else [])]


def project_table(services: Sequence[Item], *, has_notes: bool = True) -> list[str]:
    """Return a heading, and a line for each service. The columns that scripts read do not include the notes."""
    return _table({**_PROJECT_COLUMNS, **({"NOTES": _placement_notes} if has_notes else {})}, services)


def claim_table(claims: Sequence[Item]) -> list[str]:
    """Return a heading, and a line for each claim to a service's data; nothing without any."""
    return _table(_CLAIM_COLUMNS, claims)


def tables(hosts: Sequence[Item], services: Sequence[Item]) -> list[str]:
    """Return all lines."""
    containers = [container | {"Host": host["NickName"]} for host in hosts for container in host["Containers"]]
    columns = dict(_CONTAINER_COLUMNS)
    if not any(map(named_networks, containers)):
        del columns["NETWORKS"]
    listed = _table(columns, containers) if containers else ["No containers are attached."]
    notes = [line for host in hosts for line in _notes(host)]
    projects = [*project_table(services), ""] if services else []
    return [*host_table(hosts), "", *projects, *listed, *([""] if notes else []), *notes]


def _placement_notes(service: Item) -> str:
    hosts = {"missing": service["MissingOn"], "misplaced": service["MisplacedOn"]}
    notes = "; ".join(f"{what} on {', '.join(names)}" for what, names in hosts.items() if names)
    # The count of replicas already shows that none is ready.
    notes = notes or (service["Failure"] if service["Ready"] else "")
    images = " and on ".join(", ".join(names) for names in service.get("HostsByImage", ()))
    return "; ".join(filter(None, (notes, images and f"different images on {images}")))


def _dns_names(container: Item) -> Iterable[str]:
    """Return a container's DNS names; those on named networks unqualified, as their members use them."""
    names: list[str] = container["DNSNames"]
    for network in named_networks(container):
        names = [name if network == DOCKER_NETWORK else name.partition(f".{network}.")[0] for name in names]
    return dict.fromkeys(names)


def _table(columns: Mapping[str, Callable[[Item], str]], items: Sequence[Item]) -> list[str]:
    """Return a heading and a line for each item. Columns that are empty in all lines are left out."""
    cells = {title: [cell(item) or EMPTY for item in items] for title, cell in columns.items()}
    shown = [[title, *texts] for title, texts in cells.items() if any(text != EMPTY for text in texts)]
    return aligned(list(zip(*shown, strict=True)))


def _quality(host: Item) -> LinkQuality:
    round_trip_ms = host["RoundTripMS"]
    return LinkQuality(None if round_trip_ms is None else round(1000 * round_trip_ms), host["Loss"])


def _notes(host: Item) -> Iterator[str]:
    name = host["NickName"]
    unattached = (
        (f"- {item['Name']} on {name} is not on the network: {item['Why']}", item["Advice"])
        for item in host["NotAttached"]
    )
    for text, advice in (*unattached, *((f"! {name}: {item['Text']}", item["Advice"]) for item in host["Troubles"])):
        yield text
        if advice:
            yield f"  → {advice}"
