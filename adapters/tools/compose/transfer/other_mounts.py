"""Decides what a transfer does about read-only mounts and network shares, which are no data. It changes nothing.

    source                                          target
    Settings: its read-only mounts with files  ──▶
                                               ◀──  Lacking: those that are missing or empty here
    OtherMounts: those that it copies; shares  ──▶  refuses what would still be missing

A read-only mount that has files on the target stays as it is, because hosts may differ there on purpose.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from adapters.tools.compose import data
from adapters.tools.compose.data import Kind, Storage, host_path
from adapters.tools.compose.needed_mounts import stock_of
from adapters.tools.compose.risks import Risk
from adapters.tools.compose.transfer.checks import Side
from adapters.tools.compose.transfer.messages import Lacking, Offer, OfferedStorage, OtherMounts, Settings
from adapters.tools.compose.transfer.offer import Departure
from adapters.tools.compose.transfer.storage import Content, Inspection, Reader, uncopyable, users_of
from core.compose.arrival import Stock

Place = tuple[str, str]
"""A service, and a path in its container."""


def lacking(side: Side, reader: Reader, settings: Settings) -> Lacking:
    """Return the read-only mounts that have files only on the source."""
    return Lacking(
        tuple(
            (service.name, storage.target)
            for service in settings.services
            if service.name in side.project.services
            for storage in data.read_only(side.project, service.name, side.situation)
            if storage.target in service.read_only and _is_lacking(side, reader, storage)
        )
    )


def with_other_mounts(
    side: Side, reader: Reader, departure: Departure, wanted: Lacking
) -> tuple[Departure, OtherMounts]:
    """Return a departure that also copies what the target lacks, as far as it can, and the message that says so."""
    copied: list[Storage] = []
    offered = []
    for storage, places in _wanted_storage(side, departure.offer.names, wanted):
        inspection = reader.inspect(storage)
        is_file = inspection.content is Content.FILE
        if _can_be_copied(side, storage, inspection, [*departure.storage, *copied]):
            copied.append(replace(storage, kind=Kind.FILE) if is_file else storage)
            offered.append(
                OfferedStorage(str(copied[-1]), places, is_file, inspection.size_bytes, inspection.inode, "")
            )
    names = departure.offer.names
    shares = tuple((name, target) for name in names for target in data.shares(side.project, name, side.situation))
    message = OtherMounts(tuple(offered), shares)
    return replace(departure, offer=extended(departure.offer, message), storage=[*departure.storage, *copied]), message


def extended(offer: Offer, others: OtherMounts) -> Offer:
    """Return an offer with the read-only storage after the data."""
    return replace(offer, storage=(*offer.storage, *others.read_only))


def unmet_needs(side: Side, settings: Settings, wanted: Lacking, others: OtherMounts) -> Iterator[Risk]:
    """Yield a risk for each mount in which a service would see fewer files on the target."""
    me, source, services = side.situation.me, side.other.name, side.project.services
    copied = [place for storage in others.read_only for place in storage.mounts]
    for name, path in (place for place in wanted.mounts if place not in copied):
        yield Risk(
            f"{name} reads files at {path} on {source}, which {me} lacks, and which {source} cannot send: copy or "
            "mount them there"
        )
    for service in (service for service in settings.services if service.name in services):
        mounted = [mount.destination for mount in services[service.name].mounts]
        for path in (path for path in service.read_only if path not in mounted):
            yield Risk(
                f"{service.name} reads files at {path} on {source}, but {me} mounts nothing there: give both hosts the "
                "same Compose files"
            )
    for name, path in (place for place in others.shares if place[0] in services):
        if not data.is_remote(side.project, name, path, side.situation):
            yield Risk(f"{name} has a network share at {path} on {source}, but not on {me}: mount the share there")


def _is_lacking(side: Side, reader: Reader, storage: Storage) -> bool:
    if storage.source in side.partial_copies:
        return True
    stock = stock_of(storage, side.project, side.situation)
    if stock is Stock.WRITTEN and storage.kind is Kind.DIRECTORY:
        # The source has further files beside the data in it.
        return not storage.is_here or storage.source in side.situation.mere_parents
    if stock is Stock.PRESENT and storage.kind is Kind.VOLUME:
        # Only root sees from outside that a volume is empty.
        return reader.inspect(storage).content is Content.EMPTY
    return stock in (Stock.MISSING, Stock.EMPTY)


def _wanted_storage(
    side: Side, services: Sequence[str], wanted: Lacking
) -> Iterator[tuple[Storage, tuple[Place, ...]]]:
    """Yield each volume or path once, and a directory before those inside it. The target names only mounts."""
    mounts = [
        (name, storage)
        for name in services
        for storage in data.read_only(side.project, name, side.situation)
        if (name, storage.target) in wanted.mounts
    ]
    distinct = {storage.source: storage for _, storage in mounts}
    for source in sorted(distinct):
        yield distinct[source], tuple((name, it.target) for name, it in mounts if it.source == source)


def _can_be_copied(side: Side, storage: Storage, inspection: Inspection, sent: Sequence[Storage]) -> bool:
    directories = side.situation.directories
    if inspection.content not in (Content.DIRECTORY, Content.FILE):
        return False
    if any(uncopyable([(storage, inspection)], directories)):
        return False
    # The copy would be outdated at the next write.
    if users_of(storage, side.containers, directories, only_writers=True):
        return False
    path = host_path(storage, directories)
    return not any(data.are_nested(path, host_path(other, directories)) for other in sent)
