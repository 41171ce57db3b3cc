"""Compares the offered services with what the target would run. It performs no I/O."""

from collections.abc import Iterator
from pathlib import PurePath

from adapters.tools.compose import data
from adapters.tools.compose.data import Kind
from adapters.tools.compose.transfer.checks import Side
from adapters.tools.compose.transfer.messages import Offer, OfferedService, Settings


def incompatibilities(side: Side, offer: Offer) -> Iterator[str]:
    """Yield why a service would not run here as it does on the source."""
    source = side.other.name
    for offered in offer.services:
        name, service = offered.name, side.project.services[offered.name]
        if _canonical(service.image) != _canonical(offered.image):
            yield (
                f"{name} has the image {service.image} here, and {offered.image} on {source}: move it with the same "
                "image, and update it separately"
            )
        if offered.is_running and not (name in side.project.active and service.scale):
            yield f"{name} would not start here: add its profile to COMPOSE_PROFILES in .env, or give it a replica"
        yield from _unfilled_mounts(side, offered, offer)
        yield from _taken_ports(side, name)


def tolerable_differences(side: Side, offer: Offer, settings: Settings) -> Iterator[str]:
    """Yield the warnings about differences that most services tolerate."""
    me, source = side.situation.me, side.other.name
    if offer.architecture != side.architecture:
        yield (
            f"{me} has the architecture {side.architecture}, and {source} has {offer.architecture}: check that the "
            "data files are portable, or restore a dump instead"
        )
    layers = {service.name: service.layers for service in settings.services if service.layers}
    for offered in offer.services:
        image = side.situation.images.get(offered.name)
        if image and offered.image_id not in ("", image.id) and image.layers != layers.get(offered.name):
            yield f"the image {offered.image} has another ID on {me} than on {source}, and may be another build"


def _canonical(reference: str) -> str:
    return reference.removeprefix("docker.io/").removeprefix("library/").removesuffix(":latest")


def _unfilled_mounts(side: Side, offered: OfferedService, offer: Offer) -> Iterator[str]:
    name = offered.name
    sent = [path for storage in offer.storage for service, path in storage.mounts if service == name]
    for storage in data.declared(side.project, name, side.situation):
        if storage.kind is not Kind.ANONYMOUS and storage.target not in sent:
            yield f"{name} mounts data at {storage.target} only here: give both hosts the same Compose files"
    received = [it.source for service in offer.names for it in data.declared(side.project, service, side.situation)]
    needed = [path for path in offered.other_paths if path not in sent]
    for mount in (mount for mount in side.project.services[name].mounts if mount.kind == "bind"):
        if mount.destination not in needed or mount.source in side.existing_paths:
            continue
        path = PurePath(side.situation.paths[mount.source].path)
        if not any(source and data.are_nested(path, PurePath(source)) for source in received):
            yield f"{name} mounts {mount.source}, which is missing here, and is no data that moves: copy it first"


def _taken_ports(side: Side, service: str) -> Iterator[str]:
    """The project's own containers may be about to leave, and a port on one address may not conflict."""
    taken = {
        (published, port.partition("/")[2]): container.name
        for container in side.containers
        if not side.project.service_of(container)
        for port, host_ports in container.published_ports.items()
        for published in host_ports
    }
    for port in side.project.config["services"][service].get("ports", ()):
        holder = taken.get((str(port.get("published", "")), port.get("protocol", "tcp")))
        if holder and not port.get("host_ip"):
            yield f"{service} publishes port {port['published']}, which {holder} has here: stop that container first"
