"""Lists all hosts with their containers, in the format that `weave ls --json` prints."""

from __future__ import annotations

from typing import Any

from core.containers.index import by_holder, state_of
from core.facts.index import FactIndex
from core.facts.keys import read_attachment_key, read_retired_key
from core.facts.types import AttachmentRecord, RetiredRecord
from core.health.link_quality import LinkQuality
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.membership import admitter_of, is_locked, members_by_peer
from core.views.status import Status
from core.views.topology_map.container_names import HASH, ContainerNames

Item = dict[str, Any]  # JSON of any kind


def hosts(status: Status, facts: FactIndex) -> list[Item]:
    """Return this host, then the others by nickname, omitting those that have left or were removed. O(all facts)."""
    containers, hops = _containers(status, facts), dict(status.mesh.next_hops)
    owners = {owner.peer for owner in (() if status.ipam is None else status.ipam.owners)}
    removed = {read_retired_key(key) for _, key, _ in facts.all(RetiredRecord)}
    nicknames = {peer.peer: peer.nickname or peer.peer for peer in status.mesh.peers}
    direct = {line.peer: line for line in status.mesh.connections if line.state == "established"}
    members, items = members_by_peer(status), list[Item]()
    for peer in status.mesh.peers:
        name, line = peer.peer, direct.get(peer.peer)
        via = hops.get(name, name)
        if name == status.config.peer:
            state = "this host"
        elif line is not None or via != name:
            state = "connected"
        elif name in owners or (name in containers and name not in removed):
            state = "not connected"
        else:
            continue
        member = members.get(name)
        if member is not None and not member.is_member and state != "this host":
            state = "revoked" if member.is_revoked else "not admitted"
        attributes = {} if line is None else dict(line.attributes)
        items.append(
            {
                "Name": name,
                "NickName": nicknames[name],
                "Version": peer.version,
                "Ephemeral": peer.is_ephemeral,
                "State": state,
                "Address": "" if line is None else line.address.rpartition(":")[0].strip("[]"),
                "Transport": attributes.get("name", ""),
                "Encrypted": attributes.get("encrypted"),
                "Via": "" if via == name else nicknames.get(via, via),
                **_quality(status.link_quality.get(name) or LinkQuality()),
                **({"Locked": True, "AdmittedBy": admitter_of(member)} if is_locked(status) else {}),
                "Containers": containers.get(name, []),
            }
        )
    return sorted(items, key=lambda host: (host["Name"] != status.config.peer, host["NickName"]))


def public_part(items: list[Item]) -> list[Item]:
    """Return a result of `hosts` without what the web UI does not show to local users: the state of containers."""
    return [
        host | {"Containers": [{key: item[key] for key in item if key != "State"} for item in host["Containers"]]}
        for host in items
    ]


def _quality(quality: LinkQuality) -> Item:
    round_trip_ms = None if quality.round_trip_us is None else quality.round_trip_us / 1000
    return {"RoundTripMS": round_trip_ms, "Loss": quality.loss}


def _containers(status: Status, facts: FactIndex) -> dict[PeerName, list[Item]]:
    container_names = ContainerNames(status, facts)
    in_dns: dict[tuple[PeerName, str], OrderedSet[str]] = {}
    for entry in status.names:
        # A hostname that Docker generated says nothing about its container.
        if not HASH.fullmatch(entry.name.partition(".")[0]):
            in_dns.setdefault((entry.peer, entry.container), OrderedSet()).add(entry.name.removesuffix("."))
    addresses: dict[tuple[PeerName, str], list[str]] = {}
    for peer, key, record in facts.all(AttachmentRecord):
        addresses.setdefault((peer, read_attachment_key(key)[0]), []).extend(record.addresses)
    by_peer: dict[PeerName, list[Item]] = {}
    records = by_holder(facts)
    for (peer, container), cidrs in addresses.items():
        name = status.workloads.get(container) or container_names.name_of(peer, container)
        names = list(in_dns.get((peer, container), ()))
        state = state_of(records.get((peer, container)))
        item = {"ID": container, "Name": name, "Addresses": cidrs, "DNSNames": names, "State": state}
        by_peer.setdefault(peer, []).append(item)
    return by_peer
