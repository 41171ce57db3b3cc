"""Explains an IP address for `weave why`: its current and previous holders, and which hosts have owned its range."""

import itertools
from collections.abc import Iterator
from dataclasses import replace

from core.defaults import DOCKER_IDENT_PREFIX, DOCKER_NETWORK, EXPOSED_HOLDER
from core.facts.causes import SEED, removed_owner
from core.facts.index import FactIndex
from core.facts.keys import decided_key, read_address_key, read_attachment_key, read_retired_key, ring_prefix
from core.facts.types import NOBODY, AddressRecord, AttachmentRecord, RetiredRecord, RingClaim, SeedAccepted
from core.ipam.address_range import Universe
from core.ipam.ring.ring import Ring, is_valid_claim, rank_of
from core.ipam.ring.ring_membership import ring_id_of
from core.types import Address, address_text, cidr_of
from core.views.host_networks import HostNetworks
from core.views.why.evidence import Evidence, ParsedFact, Step, cited, span_text
from core.wording.peer_names import host_title
from crdt.fact import Origin

WITNESSES_MAX = 3
"""Hosts that are cited for the first division of the range; as a rule there are no more."""
EARLIER_MAX = 20
"""The maximum number of previous holders that are shown. The newest are kept."""


def address_steps(evidence: Evidence, address: Address) -> tuple[str, tuple[Step, ...]]:
    """Return a headline and the steps that explain an address."""
    text, names = address_text(address), holder_names(evidence, address)
    if not names:
        headline = f"{text} is not in use"
    elif len(names) == 1:
        headline = f"{text} is held by {names[0]}"
    else:
        headline = f"{text} is in CONFLICT: it is used by {' and '.join(names)}"
    steps = (
        *(step for fact in _leases(evidence, address) for step in _allocated(evidence, fact)),
        *(step for fact in _attachments(evidence, address) for step in _attached(evidence, fact)),
        *_conflicts(evidence, address),
        *_earlier(evidence, address, is_free=not names),
        *_range(evidence, address),
    )
    return headline, steps


def holder_names(evidence: Evidence, address: Address) -> list[str]:
    """Return each container that holds or uses an address, with its host."""
    users = _attachments(evidence, address)
    # Docker allocates an address and creates its interface under different identities.
    using = {fact.peer: None for fact in users if not fact.body.netns}
    holders = map(_holder, _leases(evidence, address))
    leases = (item for item in holders if not (item[1].startswith(DOCKER_IDENT_PREFIX) and item[0] in using))
    return [_title(evidence, *holder) for holder in dict.fromkeys([*leases, *map(_user, users)])]


def _title(evidence: Evidence, peer: str, ident: str) -> str:
    return host_title(evidence.of(peer)) if ident == EXPOSED_HOLDER else f"{ident} on {evidence.of(peer)}"


def _leases(evidence: Evidence, address: Address) -> list[ParsedFact[AddressRecord]]:
    return [fact for fact in evidence.live(AddressRecord) if fact.body.address == address]


def _attachments(evidence: Evidence, address: Address) -> list[ParsedFact[AttachmentRecord]]:
    return [fact for fact in evidence.live(AttachmentRecord) if _carries(fact.body, address)]


def _holder(fact: ParsedFact[AddressRecord]) -> tuple[str, str]:
    return fact.peer, read_address_key(fact.key)[0]


def _user(fact: ParsedFact[AttachmentRecord]) -> tuple[str, str]:
    return fact.peer, read_attachment_key(fact.key)[0]


def _carries(record: AttachmentRecord, address: Address) -> bool:
    return any(_address_in(text) == address for text in record.addresses)


def _address_in(cidr: str) -> Address | None:
    try:
        return cidr_of(cidr).address
    except ValueError:
        # A peer may write any text.
        return None


def _allocated(evidence: Evidence, fact: ParsedFact[AddressRecord]) -> Iterator[Step]:
    record, host, (_, ident) = fact.body, evidence.of(fact.peer), _holder(fact)
    yield Step(
        f"{host} allocated it to {ident} ({evidence.plain(str(record.why))}{evidence.heard(fact, record.at_ms)})",
        record.at_ms,
        fact.cited,
        is_main=True,
    )
    if fact.peer in evidence.dead:
        yield Step(f"{host} was removed and has published nothing since: its addresses are free", depth=1, is_main=True)


def _attached(evidence: Evidence, fact: ParsedFact[AttachmentRecord]) -> Iterator[Step]:
    container, ifname = read_attachment_key(fact.key)
    record = fact.body
    yield Step(
        f"{container} has it on {ifname}, MAC {record.mac}, on {evidence.of(fact.peer)} ({record.why})",
        record.at_ms,
        fact.cited,
    )


def _conflicts(evidence: Evidence, address: Address) -> Iterator[Step]:
    ipam = evidence.past.describe().ipam
    for (lo, hi), line in () if ipam is None else zip(ipam.disputed, ipam.conflicts, strict=True):
        if lo <= address < hi:
            yield Step(line, is_main=True)


def _earlier(evidence: Evidence, address: Address, *, is_free: bool) -> Iterator[Step]:
    """Yield the previous holders of the address, newest first."""
    steps = []
    for fact in evidence.replaced(AddressRecord):
        if fact.body.address == address:
            why = evidence.plain(str(fact.body.why))
            text = f"previously, {evidence.of(fact.peer)} allocated it to {read_address_key(fact.key)[0]} ({why})"
            steps.append(Step(text, fact.body.at_ms, fact.cited, 1))
    for deletion in evidence.deletions(lambda key: read_address_key(key)[1] == address):
        text = f"{evidence.of(deletion.origin.peer)} released it from {read_address_key(deletion.fact.key)[0]}"
        steps.append(Step(text, deletion.at_ms, cited(deletion.origin, deletion.fact.seq), 1))
    for index, step in enumerate(sorted(steps, key=lambda step: -step.at_ms)[:EARLIER_MAX]):
        yield replace(step, is_main=is_free and not index)
    if evidence.history_error:
        yield Step(f"previous holders are unknown: {evidence.history_error}", depth=1)


def _range(evidence: Evidence, address: Address) -> Iterator[Step]:
    """Yield the address's named network, or else how its range came to its owner."""
    if networks := _named_networks(evidence, address):
        yield Step(f"it belongs to the network {' and '.join(networks)}", is_main=True)
        return
    seed = evidence.past.seed
    universe = evidence.past.context.config.universe
    if seed is None or universe is None:
        yield Step("IP allocation is disabled: this host was launched with an empty --ipalloc-range", is_main=True)
        return
    if address not in universe:
        yield Step(f"it is outside the allocation range {universe}", is_main=True)
        return
    if seed.ring is None:
        yield Step(f"{universe} has not been divided among the hosts yet", is_main=True)
        return
    ring = seed.ring
    for run in ring.view().between(address, Address(address + 1)):
        whole = next(other for other in ring.view().runs if other.lo <= run.lo < other.hi)
        owner = "nobody" if run.owner == NOBODY else evidence.of(run.owner)
        yield Step(f"its range {span_text(whole.lo, whole.hi)} belongs to {owner}", is_main=True)
    yield from _claims(evidence, ring, address)
    yield from _initial_division(evidence, ring, universe, address)


def _named_networks(evidence: Evidence, address: Address) -> list[str]:
    users, host_networks = _attachments(evidence, address), HostNetworks(evidence.past.context.facts)
    of_hosts = (name for it in users for cidr, name in host_networks.of(it.peer).items() if cidr.address == address)
    return sorted(
        {*(fact.body.network for fact in users), *(name for name in of_hosts if name != DOCKER_NETWORK)} - {""}
    )


def _claims(evidence: Evidence, ring: Ring, address: Address) -> Iterator[Step]:
    """Yield every claim of the address's range, the one that counts first."""
    prefix = ring_prefix(ring.ring_id)
    newest: dict[tuple[str, int, int, str, str], ParsedFact[RingClaim]] = {}
    for fact in (*evidence.standing(RingClaim), *evidence.replaced(RingClaim)):
        claim = fact.body
        if fact.key.startswith(prefix) and claim.lo <= address < claim.hi and is_valid_claim(claim, ring.universe):
            # A claim is written again whenever a good part of it is given away; once is enough here.
            newest.setdefault((fact.peer, claim.generation, claim.epoch, claim.owner, claim.why), fact)
    chain = sorted(newest.values(), key=lambda fact: (rank_of(fact.body), fact.peer == fact.body.owner), reverse=True)
    for fact in chain:
        yield Step(_claim_text(evidence, fact), fact.body.at_ms, fact.cited, 1)
        if fact.body.generation:
            yield from _removals(evidence, fact)


def _claim_text(evidence: Evidence, fact: ParsedFact[RingClaim]) -> str:
    claim, writer = fact.body, evidence.of(fact.peer)
    span = span_text(claim.lo, claim.hi)
    why = "its share of the initial division" if claim.why == SEED else evidence.plain(claim.why)
    if claim.owner == NOBODY:
        text = f"{writer} recorded that it no longer owns {span}: {why}"
    elif claim.owner == fact.peer:
        text = f"{writer} claimed {span}: {why}"
    else:
        text = f"{writer} granted {span} to {evidence.of(claim.owner)}: {why}"
    return text + evidence.heard(fact, claim.at_ms) + ("" if fact.is_live else " (since superseded)")


def _removals(evidence: Evidence, fact: ParsedFact[RingClaim]) -> Iterator[Step]:
    for removal in evidence.live(RetiredRecord):
        target = read_retired_key(removal.key)
        if removal.peer == fact.body.owner and target == removed_owner(fact.body.why):
            forced = f" with --force, without a response from {', '.join(map(evidence.of, removal.body.missing))}"
            how = forced if removal.body.missing else ""
            text = f"{evidence.of(removal.peer)} removed {evidence.of(target)}{how}"
            yield Step(text, removal.body.at_ms, removal.cited, 2)


def _initial_division(evidence: Evidence, ring: Ring, universe: Universe, address: Address) -> Iterator[Step]:
    """Yield the address's owner in the initial division of the range, and the host that recorded it."""
    first = ring.on(FactIndex(Origin(evidence.me, 1))).view()
    owner = first.owner_at(address)
    names = tuple(first.shares())
    share = next(run for run in first.runs if run.lo <= address < run.hi)
    yield Step(
        f"initially {span_text(share.lo, share.hi)} belonged to {evidence.of(owner or NOBODY)}: {universe} was "
        f"divided among {evidence.listed(names)}",
        depth=1,
    )
    decisions = (fact for fact in evidence.live(SeedAccepted) if fact.key == decided_key(universe))
    same = (fact for fact in decisions if ring_id_of(universe, fact.body.value) == ring.ring_id)
    for fact in itertools.islice(same, WITNESSES_MAX):
        note = "" if fact.peer == evidence.me else " (time of receipt on this host)"
        text = f"{evidence.of(fact.peer)} recorded that decision{note if fact.heard_ms else ''}"
        yield Step(text, fact.heard_ms, fact.cited, 2)
