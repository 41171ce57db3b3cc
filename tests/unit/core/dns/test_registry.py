"""Tests the host's own DNS records: validation, removal, and the updates that are sent to the DNS server."""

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


def served(effects: list[Effect]) -> dict[str, NameAnswers]:
    """Return the records that were sent to the DNS server, by name."""
    return {name.key: name for serve in of(effects, ServeNames) for name in serve.names}


class DnsHost(Playbook):
    """A host with a running DNS server, which executes DNS commands."""

    def __init__(self, **changes: object) -> None:
        super().__init__(config(**changes))
        self.start()
        self.happens(DnsServerStarted())
        self._last = 0

    def run_command(
        self, command: NameAdd | NameRemove | SetNames | NameLookup
    ) -> tuple[Ok | Refusal, dict[str, NameAnswers]]:
        self._last += 1
        effects = self.happens(CommandReceived(RequestId(self._last), command))
        (answer,) = of(effects, Answer)
        return answer.reply, served(effects)


def test_added_name_is_sent_to_the_dns_server_and_resolves() -> None:
    names = DnsHost()
    reply, updates = names.run_command(NameAdd("c1", "Web", ("10.32.0.1", "fd00::1")))
    assert reply == Ok("")
    hosts = (HostAnswer("Web.weave.local.", A, 1, 0), HostAnswer("Web.weave.local.", B, 1, 0))
    assert updates == {WEB: NameAnswers(WEB, hosts)}
    assert names.run_command(NameLookup("wEB")) == (Ok("10.32.0.1\nfd00::1"), {})
    assert names.run_command(NameLookup("nobody")) == (Ok(""), {})


def test_dns_add_does_not_complete_before_the_disk_commit() -> None:
    names = DnsHost()
    names.is_disk_healthy = False
    effects = names.happens(CommandReceived(RequestId(9), NameAdd("c1", "web", ("10.32.0.1",))))
    assert not of(effects, Answer)


def test_adding_a_name_twice_changes_nothing() -> None:
    names = DnsHost()
    names.run_command(NameAdd("c1", "web", ("10.32.0.1",)))
    seq = names.replica.store.head(names.replica.facts.me)
    names.wall_ms += 5_000
    assert names.run_command(NameAdd("c1", "web", ("10.32.0.1",))) == (Ok(""), {})
    assert names.replica.store.head(names.replica.facts.me) == seq


def test_srv_and_txt_records_are_sent_to_the_dns_server() -> None:
    names = DnsHost()
    _, updates = names.run_command(NameAdd("c1", "web", (), 30, ("_http._tcp=80,1,2", "_http._tcp=81"), ("v=1",)))
    key = f"_http._tcp.{WEB}"
    services = (ServiceAnswer(WEB, 81, 0, 0, 30, 0), ServiceAnswer(WEB, 80, 1, 2, 30, 0))
    assert updates == {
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
    names = DnsHost()
    reply, updates = names.run_command(command)
    assert isinstance(reply, Refusal)
    assert why in reply.why
    assert not updates


def test_number_of_dns_records_per_host_is_limited() -> None:
    names = DnsHost()
    addresses = tuple(f"10.33.{number >> 8}.{number & 255}" for number in range(NAMES_MAX))
    for start in range(0, NAMES_MAX, 512):
        assert names.run_command(NameAdd("c1", "web", addresses[start : start + 512]))[0] == Ok("")
    reply, _ = names.run_command(NameAdd("c1", "web", ("10.34.0.0",)))
    assert isinstance(reply, Refusal)
    assert "dns-remove" in reply.why


def test_names_are_removed_by_container_name_and_address() -> None:
    names = DnsHost()
    for container, name in (("c1", "web"), ("c1", "api"), ("c2", "web")):
        names.run_command(NameAdd(container, name, ("10.32.0.1", "10.32.0.2")))
    _, updates = names.run_command(NameRemove("c1", "WEB", ("10.32.0.1",)))
    assert not updates, "c2 has the same name and address"
    _, updates = names.run_command(NameRemove("c1", "api", ()))
    assert updates == {"api.weave.local.": NameAnswers("api.weave.local.")}
    names.run_command(NameRemove("", "", ("10.32.0.1",)))
    assert names.run_command(NameLookup("web"))[0] == Ok("10.32.0.2")
    assert names.run_command(NameRemove("", "", ()))[0] == Ok("")
    assert names.replica.describe(Instant(names.now_ms, 0)).names == ()


def test_dns_remove_reports_when_no_record_matched() -> None:
    names = DnsHost()
    names.run_command(NameAdd("c1", "web", ("10.32.0.1",)))
    for command in (NameRemove("c1", "wbe", ()), NameRemove("c2", "web", ()), NameRemove("c1", "web", ("10.32.0.2",))):
        assert names.run_command(command)[0] == Ok(NOTHING_REMOVED)


def test_container_names_are_registered_on_attach_and_removed_on_exit() -> None:
    names = DnsHost()
    requested = ("c1.weave.local", "elsewhere.example.com", "shared.weave.local")
    effects = names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", (), True, requested))
    assert sorted(served(effects)) == ["c1.weave.local.", "shared.weave.local."]
    effects = names.happens(ContainerGone("c1"))
    assert served(effects) == {key: NameAnswers(key) for key in ("c1.weave.local.", "shared.weave.local.")}
    names.happens(AttachRequested(RequestId(2), "c1", "ethwe", "/n", (), True, requested))
    assert names.run_command(NameLookup("c1"))[0] == Ok("10.32.0.1"), (
        "the container gets the same address, in a single record"
    )


def test_rename_replaces_automatic_names_and_keeps_manually_added_ones() -> None:
    names = DnsHost()
    names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", (), True, ("old.weave.local", "both")))
    names.run_command(NameAdd("c1", "hand", ("10.32.0.1",)))
    names.run_command(NameAdd("c2", "old", ("10.32.0.9",)))
    rename = SetNames("c1", ("new", "both", "on.example.com"))
    reply, updates = names.run_command(rename)
    assert reply == Ok("")
    assert sorted(updates) == ["new.weave.local.", "old.weave.local."], "both changes are sent in one update"
    responses = {name: names.run_command(NameLookup(name))[0] for name in ("old", "new", "both", "hand")}
    assert responses["old"] == Ok("10.32.0.9"), "the record of another container is kept"
    assert responses["new"] == responses["both"] == responses["hand"] == Ok("10.32.0.1")
    assert of(names.happens(CommandReceived(RequestId(99), rename)), Persist) == [], (
        "repeating the request writes nothing"
    )
    names.run_command(SetNames("c1", ()))
    assert names.run_command(NameLookup("hand"))[0] == Ok("10.32.0.1")
    assert names.run_command(NameLookup("both"))[0] == Ok("")
    names.run_command(SetNames("nobody", ("web",)))
    assert names.run_command(NameLookup("web"))[0] == Ok(""), "a container without an interface gets no records"


def test_detaching_an_address_removes_its_dns_record() -> None:
    names = DnsHost()
    names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", ("10.5.0.1/24", "10.6.0.1/24"), True, ("web",)))
    effects = names.happens(DetachRequested(RequestId(2), "c1", "ethwe", ("10.5.0.1/24",)))
    (remaining,) = served(effects)[WEB].hosts
    assert remaining.address == address_of("10.6.0.1")


def test_dns_server_gets_a_full_sync_on_start_unless_dns_is_disabled() -> None:
    names = DnsHost()
    names.run_command(NameAdd("c1", "web", ("10.32.0.1",)))
    (serve,) = of(names.happens(DnsServerStarted()), ServeNames)
    assert serve == ServeNames((NameAnswers(WEB, (HostAnswer(WEB, A, 1, 0),)),), is_full_sync=True)
    without_dns = DnsHost(dns=False)
    assert without_dns.run_command(NameAdd("c1", "web", ("10.32.0.1",)))[1] == {}
    assert not of(without_dns.happens(DnsServerStarted()), ServeNames)


def test_long_container_and_dns_names_fit_into_distinct_fact_keys() -> None:
    names = DnsHost()
    long = ".".join(["a" * 60] * 3)
    assert names.run_command(NameAdd("c" * 128, f"{long}.weave.local", ("10.32.0.1",)))[0] == Ok("")
    key = name_key("c" * 128, f"{long}.weave.local.", A)
    assert names.replica.facts.get(names.replica.facts.peers()[0], key, NameRecord) is not None
    assert key != name_key("c" * 127, f"{long}.weave.local.", A)


def test_srv_and_txt_records_are_removed_with_the_last_interface() -> None:
    names = DnsHost()
    for number, ifname in enumerate(("ethwe", "eth1"), start=1):
        attach_request = AttachRequested(
            RequestId(number), "c1", ifname, "/n", (f"10.5.0.{number}/24",), True, ("web",)
        )
        names.happens(attach_request)
    names.run_command(NameAdd("c1", "web", (), -1, ("_http._tcp=80",), ("t",)))
    service = f"_http._tcp.{WEB}"
    names.happens(DetachRequested(RequestId(3), "c1", "ethwe", ("10.5.0.1/24",)))
    remaining = names.replica.zone.answers(WEB)
    assert remaining is not None
    assert [host.address for host in remaining.hosts] == [address_of("10.5.0.2")]
    assert remaining.texts
    assert names.replica.zone.answers(service) is not None, "one interface is left"
    updates = served(names.happens(DetachRequested(RequestId(4), "c1", "eth1", ("10.5.0.2/24",))))
    assert updates == {key: NameAnswers(key) for key in (WEB, service)}


def test_names_are_in_the_same_commit_as_their_attachment() -> None:
    names = DnsHost()
    effects = names.happens(AttachRequested(RequestId(1), "c1", "ethwe", "/n", ("10.5.0.1/24",), True, ("web",)))
    (persist,) = of(effects, Persist)
    kinds = [fact.kind.partition(".")[0] for delta in persist.deltas for fact in delta.facts]
    assert kinds == ["att", "dns"]


def test_cancelled_attach_rolls_back_only_its_own_dns_records() -> None:
    names = DnsHost(datapath=True)
    names.run_command(NameAdd("c1", "api", ("10.5.0.1",), 30))
    attach_request = AttachRequested(RequestId(90), "c1", "ethwe", "/n", ("10.5.0.1/24",), True, ("web", "api"))
    assert WEB in served(names.happens(attach_request)), "the name is served while the kernel operations are pending"
    updates = served(names.happens(RequestCancelled(RequestId(90))))
    assert updates == {WEB: NameAnswers(WEB)}
    assert names.run_command(NameLookup("api"))[0] == Ok("10.5.0.1")


def test_rejected_reset_keeps_the_dns_records() -> None:
    before = DnsHost()
    before.happens(CommandReceived(RequestId(70), Allocate("c1", "")))
    before.run_command(NameAdd("c1", "web", ("10.32.0.1",)))
    stream = before.replica.store.delta_for(before.replica.facts.me, 0)
    restarted = Playbook(config(targets=("10.0.0.9",)), (stream,))
    restarted.start()
    (answer,) = of(restarted.happens(CommandReceived(RequestId(80), Leave())), Answer)
    assert isinstance(answer.reply, Refusal)
    assert restarted.replica.zone.answers(WEB) is not None
