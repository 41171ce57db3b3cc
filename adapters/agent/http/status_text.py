"""Formats the output of `weave status` and its sections.

Scripts for Weave Net parse these lines, so their format must not change.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime

from adapters.agent.http.sanitize import lines_of
from adapters.agent.http.service_text import problem_text
from adapters.agent.part import Entry
from core.config import WEAVE_NET
from core.defaults import DOCKER_NETWORK, ENDPOINT
from core.dns.status import NameStatus
from core.health.diagnostic import WARNING, ReportedProblem
from core.health.problems import Problem
from core.ipam.address_range import amount
from core.ipam.status import OwnerStatus, PartStatus
from core.mesh.status import ConnectionStatus
from core.policy.status import PolicyStatus
from core.protocol.messages import PROTOCOL_MAX, PROTOCOL_MIN
from core.types import address_text
from core.views.problem_list import alarms
from core.views.status import Status
from core.wording.lists import first_items

STATES = ("established", "pending", "retrying", "failed", "connecting", "departed")
LABEL_WIDTH = 15
PROBLEM_LABELS = ("Alarm", "Warning", "Trouble")
SHOWN_AS_TROUBLE = (Problem.DNS_LISTENER, Problem.SERVICE, Problem.POLICY_INVALID, Problem.POLICY_STRICTER)
LISTED_MAX = 10
"""More networks or warnings would hide the other blocks."""
Networks = Mapping[str, Sequence[str]]
"""The subnets of the networks that have containers."""
Block = Sequence[tuple[str, str]]
"""Labels and values. A block that has nothing but its heading is not shown."""


def status_text(
    status: Status,
    parts: Iterable[Entry] = (),
    networks: Networks | None = None,
    problems: Iterable[ReportedProblem] = (),
) -> str:
    """Return piped `weave status` without the surrounding blank lines. `parts` are the components' entries."""
    warnings = {problem.result: problem.text for problem in status.problems if problem.verdict == WARNING}
    others = [item.result for item in problems if item.verdict == WARNING and item.kind not in SHOWN_AS_TROUBLE]
    lines = [*warnings.values(), *_first([text for text in others if text not in warnings], "'weave doctor'")]
    return _blocks_text(_blocks(status, (entry.lines for entry in parts), networks or {}, lines))


def terminal_text(status: Status, parts: Iterable[Entry], networks: Networks) -> str:
    """Return the blocks for a terminal: without problems, which the command lists first, or an unused IP range."""
    hidden = (*PROBLEM_LABELS, *(("Range", "DefaultSubnet") if networks and DOCKER_NETWORK not in networks else ()))
    blocks = _blocks(status, (entry.terminal_lines or entry.lines for entry in parts), networks, ())
    return _blocks_text([pair for pair in block if pair[0] not in hidden] for block in blocks)


def targets_text(status: Status) -> str:
    """Return one target per line, as typed."""
    return lines_of(status.mesh.targets)


def connections_text(status: Status) -> str:
    """Return one connection per line."""
    return lines_of(_connection(connection) for connection in status.mesh.connections)


def peers_text(status: Status) -> str:
    """Return each peer, followed by its connections."""
    lines = []
    for peer in status.mesh.peers:
        lines.append(f"{peer.peer}({peer.nickname})")
        for link in peer.links:
            state = "established" if link.established else "pending"
            name = f"{link.peer}({link.nickname})"
            lines.append(f"   {_arrow(outbound=link.outbound)} {link.address:<21} {name:<37} {state}")
    return lines_of(lines)


def dns_text(status: Status) -> str:
    """Return one line per DNS record. Those of unreachable hosts follow a blank line, with a remark.

    The columns are the name without the domain, the address, the container and the peer.
    """
    if not status.config.dns:
        return ""
    present = [_name(entry, status.config.domain) for entry in status.names if entry.is_present]
    unreachable = [
        f"{_name(entry, status.config.domain)} - {'last-known' if entry.is_served else 'withheld'}: unreachable!"
        for entry in status.names
        if not entry.is_present
    ]
    return lines_of([*present, *(["", *unreachable] if unreachable else [])])


def ipam_text(status: Status) -> str:
    """Return each owner with its share of each IP range; nothing if there is no ring yet.

    After a blank line follow pending requests, delayed releases, conflicts and warnings.
    """
    if status.ipam is None:
        return ""
    lines: list[str] = []
    first = next(iter(status.ipam.owners), None)
    for index, part in enumerate(status.ipam.parts):
        # With a single range, keep Weave Net's wording, which scripts parse.
        range_label = "total" if len(status.ipam.parts) == 1 else part.cidr
        lines += [_owner_line(owner, index, part, range_label, is_us=owner is first) for owner in status.ipam.owners]
    notes = [f"{wait.ident} is waiting for {' '.join(wait.wants)}: {wait.why}" for wait in status.ipam.pending]
    notes += [
        f"{entry.ident} is gone: {' '.join(map(str, entry.left))} will be released soon unless it restarts"
        for entry in status.ipam.idle
        if entry.left
    ]
    notes += [*status.ipam.foreign_addresses, *(item.text for item in status.ipam.problems), *status.ipam.warnings]
    return lines_of([*lines, *([""] if lines and notes else []), *notes])


def _blocks(status: Status, parts: Iterable[Block], networks: Networks, warnings: Iterable[str]) -> list[Block]:
    blocks: list[Block] = [[("Version", f"{status.config.version} (version check update disabled)")]]
    blocks.append([("Service", "alarms"), *(("Alarm", line) for line in alarms(status))])
    blocks.append([("Service", "warnings"), *(("Warning", line) for line in warnings)])
    blocks.append(_router(status))
    named = [f"{name} ({', '.join(subnets)})" for name, subnets in networks.items() if name != DOCKER_NETWORK]
    blocks.append([("Service", "networks"), *(("Network", line) for line in _first(named, "the web UI"))])
    if status.ipam is not None:
        blocks.append(
            [
                ("Service", "ipam"),
                ("Status", status.ipam.state),
                ("Range", status.ipam.universe),
                ("DefaultSubnet", status.ipam.default_subnet),
            ]
        )
    if status.config.dns:
        blocks.append(list(_dns(status)))
    blocks += parts
    if status.services:
        blocks.append(list(_services(status)))
    if status.policy is not None:
        blocks.append(list(_policies(status.policy)))
    failures = (f"{item.what}: {item.why}{f'; {item.hint}' if item.hint else ''}" for item in status.kernel)
    blocks.append([("Service", "kernel"), *(("Trouble", line) for line in failures)])
    return blocks


def _first(lines: list[str], full_list: str) -> list[str]:
    return first_items(lines, LISTED_MAX, "and {} more; see " + full_list)


def _blocks_text(blocks: Iterable[Block]) -> str:
    return "\n".join(_block_text(block) for block in blocks if any(label != "Service" for label, _ in block))


def _owner_line(owner: OwnerStatus, index: int, part: PartStatus, range_label: str, *, is_us: bool) -> str:
    count, active = owner.parts[index]
    info = f"({active} active)" if is_us else "" if owner.is_reachable else "- unreachable!"
    name = f"{owner.peer}({owner.nickname})"
    if owner.peer == WEAVE_NET:
        name, info = f"{WEAVE_NET}(not migrated)", ""
    return f"{name:<37} {amount(count):>8} IPs ({100 * count / part.size:04.1f}% of {range_label}) {info}"


def _name(entry: NameStatus, domain: str) -> str:
    name = entry.name[: -len(domain) - 1]
    container = entry.container.removeprefix(ENDPOINT)
    return f"{name:<12} {address_text(entry.address):<15} {container:<12.12} {entry.peer}"


def _dns(status: Status) -> Iterator[tuple[str, str]]:
    config, server = status.config, status.server
    yield "Service", "dns"
    yield "Domain", config.domain
    if server is not None:
        yield "Upstream", ", ".join(server.upstreams)
    yield "TTL", str(config.dns_ttl_s)
    yield "Entries", str(sum(entry.is_present for entry in status.names))
    if server is not None:
        yield "Address", ", ".join(server.addresses) or "none yet"
        if server.problem:
            yield "Trouble", server.problem


def _services(status: Status) -> Iterator[tuple[str, str]]:
    """Yield the block about services. It appears only if there are any, so that Weave Net's output is unchanged."""
    yield "Service", "services"
    yield "Services", str(len(status.services))
    yield "Endpoints", str(sum(service.answering for service in status.services))
    for service in status.services:
        if service.problem:
            yield "Trouble", f"{service.name}: {problem_text(service)}"


def _policies(policy: PolicyStatus) -> Iterator[tuple[str, str]]:
    """Yield the block about network policy; it appears only if there is any."""
    yield "Service", "policy"
    yield "Policies", str(len(policy.policies))
    yield "InForce", f"{policy.enforcing} of {policy.hosts} hosts"
    if policy.missing:
        yield "Missing", policy.missing
    yield from (("Trouble", f"{item.name}: {item.problem}") for item in policy.policies if item.problem)
    if policy.problem:
        yield "Trouble", f"this host is stricter than the policies: {policy.problem}"


def _router(status: Status) -> Block:
    mesh, config = status.mesh, status.config
    counts = dict.fromkeys(STATES, 0)
    for connection in mesh.connections:
        counts[connection.state] = counts.get(connection.state, 0) + 1
    detail = ", ".join(f"{count} {state}" for state, count in counts.items() if count)
    links = [link.established for peer in mesh.peers for link in peer.links]
    sums = [(sum(links), "established"), (len(links) - sum(links), "pending")]
    with_links = ", ".join(f"{count} {state}" for count, state in sums if count)
    encrypted = config.trusted_for_admission if config.has_password else ()
    trusted = (subnet + " (encrypted: listed before the password)" * (subnet in encrypted) for subnet in config.trusted)
    return (
        ("Service", "router"),
        ("Protocol", f"weavenet {PROTOCOL_MIN}..{PROTOCOL_MAX}"),
        ("Name", f"{config.peer}({config.nickname})"),
        ("Encryption", "enabled" if config.has_password else "disabled"),
        ("PeerDiscovery", "enabled" if config.discovery else "disabled"),
        ("Targets", str(len(mesh.targets))),
        ("Connections", f"{len(mesh.connections)}{f' ({detail})' if detail else ''}"),
        ("Peers", f"{len(mesh.peers)}{f' (with {with_links} connections)' if with_links else ''}"),
        ("TrustedSubnets", ", ".join(trusted) or "none"),
    )


def _connection(connection: ConnectionStatus) -> str:
    info = connection.info
    if connection.retry_at_ms is not None:
        moment = datetime.fromtimestamp(connection.retry_at_ms / 1000, UTC)
        info = f"{info}, retry: {moment:%Y-%m-%d %H:%M:%S} +0000 UTC"
    hidden = ("name", "error", "cipher")
    attributes = " ".join(f"{key}={_value(value)}" for key, value in connection.attributes if key not in hidden)
    arrow = _arrow(outbound=connection.outbound)
    why = f" ({connection.why})" if connection.why else ""
    return f"{arrow} {connection.address:<21} {connection.state:<11} {info} {attributes}{why}"


def _block_text(pairs: Block) -> str:
    return lines_of(f"{label:>{LABEL_WIDTH}}: {value}" for label, value in pairs)


def _arrow(*, outbound: bool) -> str:
    return "->" if outbound else "<-"


def _value(value: str | int | bool) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
