"""Tests the simulator's readable descriptions of records, messages, requests and kernel operations."""

import re
from dataclasses import fields
from typing import Any

import pytest

from core.effects import Ok, Refusal
from core.events import (
    Allocate,
    AttachRequested,
    Claim,
    CommandReceived,
    Connect,
    Forget,
    Free,
    Leave,
    Prime,
    RemovePeers,
)
from core.facts import types
from core.facts.causes import Reason, reason_of
from core.facts.fields import Cidrs
from core.facts.types import RingClaim
from core.kernel.objects import Done, NextHop, Op, Refused, RetryLater, Verb
from core.protocol.messages import Deltas, Heartbeat, Routed, SpaceAsk, SpaceRefused
from core.types import PeerName, RequestId, ShortId, address_of
from crdt.fact import Change, Delta, Fact, Origin, StreamHead
from sim.report.describe import Describer
from sim.report.run_log import Asked, Sent, Wrote
from sim.world.names import peer_name
from tests.unit.sim.stories import PARTITIONED, mixed_faults_log, partition_log

DESCRIBER = Describer(PARTITIONED)
ASH, BIRCH, CEDAR = (peer_name(index) for index in range(3))
ME = Origin(ASH, 1)
LO, HI = address_of("10.32.0.64"), address_of("10.32.0.128")
PEER_NAME = re.compile("02:00:00:00")


def description_of(change: Change) -> str:
    return DESCRIBER.fact(ME, Fact(7, change.key, change.kind, change.body))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (types.put("peer/self", types.PeerRecord("ash", "0.1.0", 6783, 0)), "ash runs version 0.1.0"),
        (
            types.put("peer/self", types.PeerRecord("ash", "0.1.0", 6783, 2)),
            "ash runs version 0.1.0 and adopts its incarnation 2",
        ),
        (types.put(f"link/{BIRCH}", types.LinkRecord("a:1", True, True, "fastdp")), "ash is connected to birch"),
        (
            types.put(f"link/{BIRCH}", types.LinkRecord("a:1", True, False, "fastdp")),
            "ash has no working link to birch",
        ),
        (types.gone(f"link/{BIRCH}", types.LinkRecord), "ash is disconnected from birch"),
        (types.put("id/self", types.ShortIdRecord(17)), "ash has short id 17"),
        (
            types.put("ring/r/1", RingClaim(LO, HI, 0, 2, BIRCH, 6, f"given by {ASH}", 0)),
            "ash donates 10.32.0.64-10.32.0.127 to birch",
        ),
        (
            types.put("ring/r/1", RingClaim(LO, HI, 0, 1, ASH, 6, f"taken over from {BIRCH}", 0)),
            "ash owns 10.32.0.64-10.32.0.127 (taken over from birch)",
        ),
        (types.put("seed/promise/10.32.0.0/12", types.SeedPromise(3, BIRCH)), "ash promises ballot 3 to birch"),
        (
            types.put("seed/accepted/10.32.0.0/12", types.SeedAccepted(3, BIRCH, (ASH, CEDAR))),
            "ash accepts ballot 3 of birch: ash, cedar share the range",
        ),
        (
            types.put("seed/decided/10.32.0.0/12", types.SeedAccepted(0, ASH, (ASH, CEDAR))),
            "ash learns the decision: ash, cedar share the range",
        ),
        (types.put("seed/proposal/10.32.0.0/12", types.SeedProposal(0, ())), "ash needs the range to be divided"),
        (types.put("seed/proposal/10.32.0.0/12", types.SeedProposal(3, ())), "ash asks for promises for ballot 3"),
        (
            types.put("seed/proposal/10.32.0.0/12", types.SeedProposal(3, (ASH,))),
            "ash proposes in ballot 3 that ash share the range",
        ),
        (types.gone("seed/proposal/10.32.0.0/12", types.SeedProposal), "ash ends its proposal"),
        (types.put(f"ip/web/{LO:x}", types.AddressRecord(LO, 24, "allocate", 0)), "ash allocates 10.32.0.64 to web"),
        (types.gone(f"ip/web/{LO:x}", types.AddressRecord), "ash releases 10.32.0.64 from web"),
        (types.gone("ip/web/no address", types.AddressRecord), "ash deletes ip/web/no address"),
        (
            types.put("att/web/ethwe", types.AttachmentRecord("aa", ("10.32.0.64/24",), "/n", True, "attach", 0)),
            "ash attaches web with 10.32.0.64/24",
        ),
        (types.gone("att/web/ethwe", types.AttachmentRecord), "ash detaches web"),
        (
            types.put(
                "dns/web.weave.local./web/1",
                types.NameRecord("web", "Web.weave.local.", LO, -1, reason_of("attach"), 0),
            ),
            "ash registers Web.weave.local. for web at 10.32.0.64",
        ),
        (types.gone("dns/web.weave.local./web/1", types.NameRecord), "ash removes the name web.weave.local. from web"),
        (
            types.put("srv/a", types.PortRecord("web", "web.weave.local.", "_http._tcp", 80, 0, 0, -1, 0)),
            "ash registers _http._tcp for web at web.weave.local., port 80",
        ),
        (
            types.put("txt/web.weave.local./web", types.TextRecord("web", "web.weave.local.", ("a", "b"), -1, 0)),
            "ash registers TXT records for web.weave.local.: a; b",
        ),
        (types.put("target/10.0.0.2", types.TargetRecord("10.0.0.2")), "ash will dial birch"),
        (types.gone("target/10.0.0.2", types.TargetRecord), "ash forgets birch"),
        (types.put(f"forgotten/{BIRCH}", types.ForgottenRecord("10.0.0.2")), "ash will no longer dial birch"),
        (types.put(f"retired/{BIRCH}", types.RetiredRecord(1, 7, 0, ())), "ash has removed birch"),
        (
            types.put(f"retired/{BIRCH}", types.RetiredRecord(1, 7, 0, (CEDAR,))),
            "ash has removed birch without a response from cedar",
        ),
        (
            types.put("takeover/self", types.TakeoverRecord((BIRCH,), 1, "b", True, 0)),
            "ash starts a takeover of birch and requests fences (forced)",
        ),
        (types.gone("takeover/self", types.TakeoverRecord), "ash ends its takeover"),
        (
            types.put(f"fence/{BIRCH}", types.FenceRecord(CEDAR, 1, "b", (1, 2), (7, 9))),
            "ash fences birch for cedar, and holds 7 of incarnation 1, 9 of incarnation 2",
        ),
        (types.gone(f"fence/{BIRCH}", types.FenceRecord), "ash lifts its fence around birch"),
        (types.gone(f"retired/{BIRCH}", types.RetiredRecord), "ash no longer lists birch as removed"),
        (Change(f"new/{BIRCH}", "new.9", b"\xc0"), "ash writes new/birch (new.9, which this version cannot read)"),
    ],
)
def test_facts_are_described_in_readable_sentences(change: Change, expected: str) -> None:
    assert description_of(change) == expected


def body_of(kind: type[Any]) -> Any:
    values: dict[object, Any] = {int: 1, str: "word", bool: True, tuple[str, ...]: ("a",), tuple[int, ...]: (1,)}
    values |= {Cidrs: ("10.32.0.1/12",), Reason: reason_of("word"), bytes: b""}
    return kind(**{field.name: values[field.type] for field in fields(kind)})


@pytest.mark.parametrize("kind", types.KINDS.values())
def test_description_of_every_fact_type_starts_with_its_host(kind: type[Any]) -> None:
    assert description_of(types.put("some/key/else", body_of(kind))).startswith("ash ")
    assert description_of(types.gone("some/key/else", kind)) == "ash deletes some/key/else"


def test_messages_are_described_by_the_facts_or_requests_that_they_carry() -> None:
    change = types.put("id/self", types.ShortIdRecord(17))
    facts = (Fact(1, change.key, change.kind, change.body),)
    assert DESCRIBER.facts_of(Deltas((Delta(ME, 0, StreamHead(1, 0, 0), facts),))) == ("ash has short id 17",)
    request = Routed(PeerName(ASH), PeerName(BIRCH), 64, SpaceAsk(LO, HI, False))
    assert DESCRIBER.facts_of(request) == ("ash asks birch for some of 10.32.0.64-10.32.0.127",)
    refused = Routed(PeerName(BIRCH), PeerName(ASH), 64, SpaceRefused(LO, HI, "full"))
    assert DESCRIBER.facts_of(refused) == ("birch cannot donate any of 10.32.0.64-10.32.0.127: full",)
    assert DESCRIBER.facts_of(Heartbeat()) == ()


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (Allocate("web", ""), "allocate an address for web"),
        (Claim("web", "10.32.0.1/24"), "web claims 10.32.0.1/24"),
        (Free("web", ""), "release the addresses of web"),
        (Connect(("10.0.0.2",), False), "connect birch"),
        (Forget(("10.0.0.2:6783",)), "forget birch"),
        (RemovePeers((BIRCH, CEDAR), True), "rmpeer --force birch cedar"),
        (Leave(), "reset"),
        (Prime(), "prime"),
    ],
)
def test_commands_are_described_in_terms_of_the_cli(command: Any, expected: str) -> None:
    assert DESCRIBER.question(CommandReceived(RequestId(1), command)) == expected


def test_response_is_described_with_its_request_and_outcome() -> None:
    request = AttachRequested(RequestId(1), "web", "ethwe", "/n", (), True)
    for reply, expected in (
        (Ok("10.32.0.1/24"), "attach web: 10.32.0.1/24"),
        (Ok(""), "attach web: done"),
        (Refusal(f"{BIRCH} has it"), "attach web: refused, birch has it"),
        (None, "attach web: no response"),
    ):
        assert DESCRIBER.answer(Asked(0, 0, request, 1, reply)) == expected


def test_kernel_operation_is_described_by_verb_key_and_error() -> None:
    hop = NextHop(ShortId(5), ShortId(5), "10.0.0.2", 6784)
    assert [DESCRIBER.op(Op(verb, hop)) for verb in Verb] == ["+ hop 5", "~ hop 5", "− hop 5"]
    assert DESCRIBER.op_result(Done()) == ""
    assert DESCRIBER.op_result(RetryLater(5, "busy")) == "not now: busy"
    assert DESCRIBER.op_result(Refused("no", "help")) == "refused: no"


def test_descriptions_of_a_whole_run_contain_no_raw_peer_names() -> None:
    for log in (partition_log(), mixed_faults_log()):
        describer = Describer(log.report.scenario)
        texts = [describer.fact(item.origin, fact) for item in log.all(Wrote) for fact in item.facts]
        texts += [fact for item in log.all(Sent) for fact in describer.facts_of(item.message)]
        assert texts
        assert not [text for text in texts if PEER_NAME.search(text)]
