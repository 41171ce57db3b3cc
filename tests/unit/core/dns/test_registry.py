"""Tests the host's own DNS records: validation, removal, and the updates that are sent to the DNS server."""

from __future__ import annotations

import pytest

from core.dns.answer_types import HostAnswer, NameAnswers, ServiceAnswer, TextAnswer
from core.dns.registry import NAMES_MAX, NOTHING_REMOVED
from core.effects import Answer, Effect, Ok, Persist, Refusal, ServeNames
from core.events import (
    Allocate,
    AttachRequested,
    CommandReceived,
    ContainerGone,
    DetachRequested,
    DnsServerStarted,
    Leave,
    NameAdd,
    NameLookup,
    NameRemove,
    RequestCancelled,
    SetNames,
)
from core.facts.keys import name_key
from core.facts.types import NameRecord
from core.types import Instant, RequestId, address_of
from tests.unit.core.playbook import Playbook, config, of

A, B = address_of("10.32.0.1"), address_of("fd00::1")
WEB = "web.weave.local."


def told(effects: list[Effect]) -> dict[str, NameAnswers]:
    """Return the records that were sent to the DNS server, by name."""
    return {name.key: name for serve in of(effects, ServeNames) for name in serve.names}


class Names(Playbook):
    """A host with a running DNS server, which executes DNS commands."""

    def __init__(self, **changes: object) -> None:
        super().__init__(config(**changes))
        self.start()
        self.happens(DnsServerStarted())
        self._last = 0

    def ask(self, command: NameAdd | NameRemove | SetNames | NameLookup) -> tuple[Ok | Refusal, dict[str, NameAnswers]]:
        self._last += 1
        effects = self.happens(CommandReceived(RequestId(self._last), command))
        (answer,) = of(effects, Answer)
        return answer.reply, told(effects)


def test_added_name_is_sent_to_the_dns_server_and_resolves() -> None:
    names = Names()
    reply, news = names.ask(NameAdd("c1", "Web", ("10.32.0.1", "fd00::1")))
    assert reply == Ok("")
    hosts = (HostAnswer("Web.weave.local.", A, 1, 0), HostAnswer("Web.weave.local.", B, 1, 0))
    assert news == {WEB: NameAnswers(WEB, hosts)}
    assert names.ask(NameLookup("wEB")) == (Ok("10.32.0.1\nfd00::1"), {})
    assert names.ask(NameLookup("nobody")) == (Ok(""), {})


def test_dns_add_does_not_complete_before_the_disk_commit() -> None:
    names = Names()
    names.is_disk_well = False
    effects = names.happens(CommandReceived(RequestId(9), NameAdd("c1", "web", ("10.32.0.1",))))
    assert not of(effects, Answer)


def test_adding_a_name_twice_changes_nothing() -> None:
    names = Names()
    names.ask(NameAdd("c1", "web", ("10.32.0.1",)))
    seq = names.replica.store.head(names.replica.facts.me)
    names.wall_ms += 5_000
    assert names.ask(NameAdd("c1", "web", ("10.32.0.1",))) == (Ok(""), {})
    assert names.replica.store.head(names.replica.facts.me) == seq


def test_srv_and_txt_records_are_sent_to_the_dns_server() -> None:
    names = Names()
    _, news = names.ask(NameAdd("c1", "web", (), 30, ("_http._tcp=80,1,2", "_http._tcp=81"), ("v=1",)))
    key = f"_http._tcp.{WEB}"
    services = (ServiceAnswer(WEB, 81, 0, 0, 30, 0), ServiceAnswer(WEB, 80, 1, 2, 30, 0))
    assert news == {
        WEB: NameAnswers(WEB, texts=(TextAnswer("v=1", 30),)),
        key: NameAnswers(key, services=services),
    }


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (NameAdd("c1", "web.example.com", ("10.32.0.1",)), "not in the domain weave.local"),
        (NameAdd("c1", "weave.local", ("10.32.0.1",)), "not in the domain weave.local"),
        (NameAdd("c1", "-web", ("10.32.0.1",)), "not a valid DNS name"),
        (NameAdd("c1", "a..b.weave.local", ("10.32.0.1",)), "not a valid DNS name"),
        (NameAdd("c1", "a" * 64, ("10.32.0.1",)), "not a valid DNS name"),
        (NameAdd("c1", ".".join(["a" * 60] * 5), ("10.32.0.1",)), "characters"),
        (NameAdd("c1", "", ("10.32.0.1",)), "not a valid DNS name"),
        (NameAdd("c1", "web", ("10.32.0.300",)), "10.32.0.300"),
        (NameAdd("c1", "web", ()), "would have no records"),
        (NameAdd("c/1", "web", ("10.32.0.1",)), "must not contain '/'"),
        (NameAdd("c1", "web", ("10.32.0.1",), 700_000), "TTL"),
        (NameAdd("c1", "web", (), -1, ("http=80",)), "not a valid SRV port"),
        (NameAdd("c1", "web", (), -1, ("_http._tcp=0",)), "not a valid SRV port"),
        (NameAdd("c1", "web", (), -1, ("_http._tcp=80,1,2,3",)), "not a valid SRV port"),
        (NameAdd("c1", "web", (), -1, (), ("x" * 256,)), "255 bytes"),
        (NameAdd("c1", "web", (), -1, (), ("x",) * 33), "32 TXT records"),
    ],
)
def test_invalid_or_out_of_domain_records_are_rejected(command: NameAdd, why: str) -> None:
    names = Names()
    reply, news = names.ask(command)
    assert isinstance(reply, Refusal)
    assert why in reply.why
    assert not news


def test_number_of_dns_records_per_host_is_limited() -> None:
    names = Names()
    addresses = tuple(f"10.33.{number >> 8}.{number & 255}" for number in range(NAMES_MAX))
    for start in range(0, NAMES_MAX, 512):
        assert names.ask(NameAdd("c1", "web", addresses[start : start + 512]))[0] == Ok("")
    reply, _ = names.ask(NameAdd("c1", "web", ("10.34.0.0",)))
    assert isinstance(reply, Refusal)
    assert "dns-remove" in reply.why


def test_names_are_removed_by_container_name_and_address() -> None:
    names = Names()
    for container, name in (("c1", "web"), ("c1", "api"), ("c2", "web")):
        names.ask(NameAdd(container, name, ("10.32.0.1", "10.32.0.2")))
    _, news = names.ask(NameRemove("c1", "WEB", ("10.32.0.1",)))
    assert not news, "c2 has the same name and address"
    _, news = names.ask(NameRemove("c1", "api", ()))
    assert news == {"api.weave.local.": NameAnswers("api.weave.local.")}
    names.ask(NameRemove("", "", ("10.32.0.1",)))
    assert names.ask(NameLookup("web"))[0] == Ok("10.32.0.2")
    assert names.ask(NameRemove("", "", ()))[0] == Ok("")
    assert names.replica.describe(Instant(names.now_ms, 0)).names == ()


def test_dns_remove_reports_when_no_record_matched() -> None:
    names = Names()
    names.ask(NameAdd("c1", "web", ("10.32.0.1",)))
    for command in (NameRemove("c1", "wbe", ()), NameRemove("c2", "web", ()), NameRemove("c1", "web", ("10.32.0.2",))):
        assert names.ask(command)[0] == Ok(NOTHING_REMOVED)


def test_container_names_are_registered_on_attach_and_removed_on_exit() -> None:
    names = Names()
    wanted = ("c1.weave.local", "elsewhere.example.com", "shared.weave.local")
    effects = names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", (), True, wanted))
    assert sorted(told(effects)) == ["c1.weave.local.", "shared.weave.local."]
    effects = names.happens(ContainerGone("c1"))
    assert told(effects) == {key: NameAnswers(key) for key in ("c1.weave.local.", "shared.weave.local.")}
    names.happens(AttachRequested(RequestId(2), "c1", "ethwe", "/n", (), True, wanted))
    assert names.ask(NameLookup("c1"))[0] == Ok("10.32.0.1"), "back with the same address, once"


def test_rename_replaces_automatic_names_and_keeps_manually_added_ones() -> None:
    names = Names()
    names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", (), True, ("old.weave.local", "both")))
    names.ask(NameAdd("c1", "hand", ("10.32.0.1",)))
    names.ask(NameAdd("c2", "old", ("10.32.0.9",)))
    wanted = SetNames("c1", ("new", "both", "on.example.com"))
    reply, news = names.ask(wanted)
    assert reply == Ok("")
    assert sorted(news) == ["new.weave.local.", "old.weave.local."], "in one go"
    found = {name: names.ask(NameLookup(name))[0] for name in ("old", "new", "both", "hand")}
    assert found["old"] == Ok("10.32.0.9"), "another container's stays"
    assert found["new"] == found["both"] == found["hand"] == Ok("10.32.0.1")
    assert of(names.happens(CommandReceived(RequestId(99), wanted)), Persist) == [], "nothing new is said"
    names.ask(SetNames("c1", ()))
    assert names.ask(NameLookup("hand"))[0] == Ok("10.32.0.1")
    assert names.ask(NameLookup("both"))[0] == Ok("")
    names.ask(SetNames("nobody", ("web",)))
    assert names.ask(NameLookup("web"))[0] == Ok(""), "without an interface there is nothing to find"


def test_detaching_an_address_removes_its_dns_record() -> None:
    names = Names()
    names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", ("10.5.0.1/24", "10.6.0.1/24"), True, ("web",)))
    effects = names.happens(DetachRequested(RequestId(2), "c1", "ethwe", ("10.5.0.1/24",)))
    (left,) = told(effects)[WEB].hosts
    assert left.address == address_of("10.6.0.1")


def test_dns_server_gets_a_full_sync_on_start_unless_dns_is_disabled() -> None:
    names = Names()
    names.ask(NameAdd("c1", "web", ("10.32.0.1",)))
    (serve,) = of(names.happens(DnsServerStarted()), ServeNames)
    assert serve == ServeNames((NameAnswers(WEB, (HostAnswer(WEB, A, 1, 0),)),), is_whole=True)
    silent = Names(dns=False)
    assert silent.ask(NameAdd("c1", "web", ("10.32.0.1",)))[1] == {}
    assert not of(silent.happens(DnsServerStarted()), ServeNames)


def test_long_container_and_dns_names_fit_into_distinct_fact_keys() -> None:
    names = Names()
    long = ".".join(["a" * 60] * 3)
    assert names.ask(NameAdd("c" * 128, f"{long}.weave.local", ("10.32.0.1",)))[0] == Ok("")
    key = name_key("c" * 128, f"{long}.weave.local.", A)
    assert names.replica.facts.get(names.replica.facts.peers()[0], key, NameRecord) is not None
    assert key != name_key("c" * 127, f"{long}.weave.local.", A)


def test_srv_and_txt_records_are_removed_with_the_last_interface() -> None:
    names = Names()
    for number, ifname in enumerate(("ethwe", "eth1"), start=1):
        asked = AttachRequested(RequestId(number), "c1", ifname, "/n", (f"10.5.0.{number}/24",), True, ("web",))
        names.happens(asked)
    names.ask(NameAdd("c1", "web", (), -1, ("_http._tcp=80",), ("t",)))
    service = f"_http._tcp.{WEB}"
    names.happens(DetachRequested(RequestId(3), "c1", "ethwe", ("10.5.0.1/24",)))
    left = names.replica.zone.answers(WEB)
    assert left is not None
    assert [host.address for host in left.hosts] == [address_of("10.5.0.2")]
    assert left.texts
    assert names.replica.zone.answers(service) is not None, "one interface is left"
    news = told(names.happens(DetachRequested(RequestId(4), "c1", "eth1", ("10.5.0.2/24",))))
    assert news == {key: NameAnswers(key) for key in (WEB, service)}


def test_names_are_in_the_same_commit_as_their_attachment() -> None:
    names = Names()
    effects = names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", ("10.5.0.1/24",), True, ("web",)))
    (persist,) = of(effects, Persist)
    kinds = [fact.kind.partition(".")[0] for delta in persist.deltas for fact in delta.facts]
    assert kinds == ["att", "dns"]


def test_cancelled_attach_rolls_back_only_its_own_dns_records() -> None:
    names = Names(datapath=True)
    names.ask(NameAdd("c1", "api", ("10.5.0.1",), 30))
    asked = AttachRequested(RequestId(90), "c1", "ethwe", "/n", ("10.5.0.1/24",), True, ("web", "api"))
    assert WEB in told(names.happens(asked)), "the kernel is still at it"
    news = told(names.happens(RequestCancelled(RequestId(90))))
    assert news == {WEB: NameAnswers(WEB)}
    assert names.ask(NameLookup("api"))[0] == Ok("10.5.0.1")


def test_rejected_reset_keeps_the_dns_records() -> None:
    before = Names()
    before.happens(CommandReceived(RequestId(70), Allocate("c1", "")))
    before.ask(NameAdd("c1", "web", ("10.32.0.1",)))
    stream = before.replica.store.delta_for(before.replica.facts.me, 0)
    book = Playbook(config(targets=("10.0.0.9",)), (stream,))
    book.start()
    (answer,) = of(book.happens(CommandReceived(RequestId(80), Leave())), Answer)
    assert isinstance(answer.reply, Refusal)
    assert book.replica.zone.answers(WEB) is not None
