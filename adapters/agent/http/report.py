"""Converts a `Status` to the JSON of `weave report`.

Scripts for Weave Net read these fields, so new fields go under `Weavenet`.
"""

import json
from collections.abc import Iterable
from typing import Any

from adapters.agent.http.policy_text import policy_entries
from adapters.agent.http.service_text import service_entry
from adapters.agent.part import Entry
from core.dns.status import NameStatus
from core.health.diagnostic import LEVELS, ReportedProblem
from core.health.drop_counters import Counters
from core.ipam.status import PendingStatus
from core.protocol.messages import PROTOCOL_MAX, PROTOCOL_MIN
from core.types import EXACT_MAX, address_text
from core.views.problem_list import alarms
from core.views.status import Status

OPTIONAL = ("IPAM", "DNS", "Proxy", "Plugin")
"""The sections that are omitted while their feature is disabled; in a template they evaluate to nil."""


def report(
    status: Status,
    counters: Counters,
    parts: Iterable[Entry] = (),
    *,
    is_ready: bool = True,
    problems: Iterable[ReportedProblem] | None = None,
) -> dict[str, Any]:
    """Return the report, with Weave Net's field names. `parts` are the status entries of the agent's components."""
    document: dict[str, Any] = {
        "Ready": is_ready,
        "Version": status.config.version,
        "VersionCheck": {"Enabled": False, "Success": False, "NewVersion": "", "NextCheckAt": "0001-01-01T00:00:00Z"},
        "Router": _router(status),
    }
    if status.ipam is not None:
        document["IPAM"] = _ipam(status)
    if status.config.dns:
        document["DNS"] = _dns(status)
    document |= {entry.key: entry.section for entry in parts}
    document["Weavenet"] = {**_weavenet_section(status), "Dropped": _dropped(counters)}
    if problems is not None:
        document["Weavenet"]["Problems"] = list(map(problem_entry, problems))
    return document


def problem_entry(problem: ReportedProblem) -> dict[str, str]:
    """Return a problem as JSON. `kind`, `level` and `check` are the labels of the metric `weave_problems`."""
    return {
        "kind": str(problem.kind),
        "level": LEVELS[problem.verdict],
        "check": problem.what,
        "subject": problem.subject,
        "message": problem.result,
        "advice": problem.advice,
    }


def _router(status: Status) -> dict[str, Any]:
    mesh, config = status.mesh, status.config
    return {
        "Protocol": "weavenet",
        "ProtocolMinVersion": PROTOCOL_MIN,
        "ProtocolMaxVersion": PROTOCOL_MAX,
        "Encryption": config.has_password,
        "PeerDiscovery": config.discovery,
        "Name": config.peer,
        "NickName": config.nickname,
        "Port": config.port,
        "Peers": [
            {
                "Name": peer.peer,
                "NickName": peer.nickname,
                "UID": peer.incarnation,
                "ShortID": peer.short_id or 0,
                "Version": peer.seq,
                "Ephemeral": peer.is_ephemeral,
                "BackupRelay": peer.is_backup_relay,
                "HolePunching": peer.punches_holes,
                "Connections": [
                    {
                        "Name": link.peer,
                        "NickName": link.nickname,
                        "Address": link.address,
                        "Outbound": link.outbound,
                        "Established": link.established,
                    }
                    for link in peer.links
                ],
            }
            for peer in mesh.peers
        ],
        "UnicastRoutes": [{"Dest": config.peer, "Via": "00:00:00:00:00:00"}]
        + [{"Dest": destination, "Via": via} for destination, via in mesh.next_hops],
        "BroadcastRoutes": [{"Source": source, "Via": list(children)} for source, _, children in mesh.trees],
        "Connections": [
            {
                "Address": connection.address,
                "Outbound": connection.outbound,
                "State": connection.state,
                "Info": connection.info,
                "Attrs": dict(connection.attributes),
            }
            for connection in mesh.connections
        ],
        "TerminationCount": mesh.terminations,
        "Targets": list(mesh.targets),
        "OverlayDiagnostics": {"fastdp": None, "sleeve": None, "stream": None},
        "TrustedSubnets": list(config.trusted),
        "Interface": f"{config.bridge} (via eBPF)",
        "CaptureStats": {},
        "MACs": [],
    }


def _ipam(status: Status) -> dict[str, Any]:
    ipam = status.ipam
    assert ipam is not None, "IPAM must be enabled"
    is_waiting = not ipam.ring_id
    claims = [
        {"Ident": pending.ident, "CIDR": cidr} for pending in ipam.pending if pending.is_claim for cidr in pending.wants
    ]
    allocates = [
        f"{pending.ident} {cidr}" for pending in ipam.pending if not pending.is_claim for cidr in pending.wants
    ]
    known = len(status.mesh.peers)
    return {
        "Paxos": {"Elector": ipam.is_elector, "KnownNodes": known, "Quorum": ipam.quorum} if is_waiting else None,
        "Range": ipam.universe,
        "RangeNumIPs": _number(ipam.size),
        "ActiveIPs": sum(len(cidrs) for _, cidrs in ipam.held),
        "DefaultSubnet": ipam.default_subnet,
        "Entries": [
            {
                "Token": address_text(entry.lo),
                "Size": _number(entry.size),
                "Peer": entry.peer,
                "Nickname": entry.nickname,
                "IsKnownPeer": entry.is_known,
                "Version": entry.epoch,
            }
            for entry in ipam.entries
        ],
        "PendingClaims": claims,
        "PendingAllocates": allocates,
    }


def _dns(status: Status) -> dict[str, Any]:
    server = status.server
    return {
        "Domain": status.config.domain,
        "Upstream": [] if server is None else list(server.upstreams),
        "Address": "" if server is None or not server.addresses else server.addresses[0],
        "TTL": status.config.dns_ttl_s,
        "Entries": [name_entry(entry) for entry in status.names if entry.is_present],
    }


def name_entry(entry: NameStatus) -> dict[str, Any]:
    """Return the report entry of one DNS record. `Version` and `Tombstone` are always 0."""
    return {
        "Hostname": entry.name,
        "Origin": entry.peer,
        "ContainerID": entry.container,
        "Address": address_text(entry.address),
        "Version": 0,
        "Tombstone": 0,
    }


def _number(count: int) -> int | str:
    """Return a count that is safe for JSON parsers: as a string if it exceeds 53 bits (RFC 7493 §2.2)."""
    return count if count <= EXACT_MAX else str(count)


def _reason_of(pending: PendingStatus) -> dict[str, Any]:
    return {"Ident": pending.ident, "Why": pending.why, "Obstacle": pending.obstacle.value}


def _weavenet_section(status: Status) -> dict[str, Any]:
    mesh, ipam = status.mesh, status.ipam
    return {
        "Incarnation": status.incarnation,
        "ShortID": mesh.short_id or 0,
        "InSync": mesh.in_sync,
        "Digest": status.digest,
        "Versions": {peer.peer: peer.version for peer in mesh.peers if peer.is_reachable},
        "Streams": status.origins,
        "Facts": status.facts,
        "Disk": status.disk or "ok",
        "Alarms": list(alarms(status)),
        "Attachments": [
            {
                "Container": item.container,
                "Workload": status.workloads.get(item.container, ""),
                "Interface": item.ifname,
                "MAC": item.mac,
                "Addresses": list(item.addresses),
                "Namespace": item.netns,
                "HostInterface": item.host_ifname,
                "Up": item.is_up,
                "WaitsFor": item.waits_for,
            }
            for item in status.attachments
        ],
        "Trees": [
            {"Source": source, "Parent": parent, "Children": list(children)} for source, parent, children in mesh.trees
        ],
        "Paths": [
            {"Address": line.address, "Outbound": line.outbound, "State": line.state, "Why": line.why}
            for line in mesh.connections
        ],
        "KernelTroubles": [
            {"What": item.what, "Why": item.why, "Hint": item.hint, "RetryAfterMS": item.retry_after_ms}
            for item in status.kernel
        ],
        "Ranges": [
            {
                "Range": part.cidr,
                "DefaultSubnet": part.default_subnet,
                "NumIPs": _number(part.size),
                "ActiveIPs": part.used,
                "FreeIPs": _number(part.free),
                "Owners": [
                    {"Peer": owner.peer, "NumIPs": _number(owner.parts[index][0]), "ActiveIPs": owner.parts[index][1]}
                    for owner in ipam.owners
                ],
            }
            for index, part in enumerate(ipam.parts)
        ]
        if ipam
        else [],
        "Services": [service_entry(service) for service in status.services],
        "Policies": list(policy_entries(status)),
        "Idle": _idle(status),
        "PendingReasons": [_reason_of(pending) for pending in ipam.pending] if ipam else [],
    }


def idle_json(status: Status) -> str:
    """Return the local leases that are not assigned to any interface, as JSON."""
    return json.dumps(_idle(status))


def holders_text(status: Status) -> str:
    """List local containers that have an interface, a DNS name, or a lease not awaiting release, one per line.

    This includes stopped containers whose addresses or names will be restored at their next start.
    """
    attached = (item.container for item in status.attachments)
    holding = (entry.ident for entry in (() if status.ipam is None else status.ipam.idle) if entry.left != entry.cidrs)
    named = (entry.container for entry in status.names if entry.peer == status.config.peer)
    return "".join(f"{name}\n" for name in dict.fromkeys((*attached, *holding, *named, *status.kept)))


def _idle(status: Status) -> list[dict[str, Any]]:
    return [
        {
            "Ident": entry.ident,
            "CIDRs": [str(cidr) for cidr in entry.cidrs],
            "SinceMS": entry.since_ms,
            "Left": [str(cidr) for cidr in entry.left],
        }
        for entry in (() if status.ipam is None else status.ipam.idle)
    ]


def _dropped(counters: Counters) -> dict[str, Any]:
    return {
        "Programs": dict(counters.programs),
        "Guard": dict(counters.guard),
        "ESP": dict(counters.esp),
        "Sleeve": dict(counters.sleeve),
        "SleeveDeaths": counters.sleeve_deaths,
        "Trouble": counters.problem,
    }
