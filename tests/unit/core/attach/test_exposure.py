"""Tests `weave expose`: the replicated state, the kernel operations, and when requests complete."""

import pytest

from core.attach.exposure import HOST_NETNS
from core.effects import Answer
from core.events import AttachRequested, CommandReceived, DetachRequested, KernelChanged, Leave, TimerFired
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.nat_objects import BridgeAddress, NatRules
from core.kernel.objects import Op, OpResult, Refused, Verb
from core.kernel.plan import EXPOSED, plan
from core.protocol.messages import Buckets, Deltas, Have
from core.types import RequestId
from tests.unit.core.attach.exposing_host import Host
from tests.unit.core.playbook import LOW, ME, Playbook, config, of


def test_expose_adds_a_bridge_address_and_nat_rules_and_is_idempotent() -> None:
    host = Host()
    assert host.expose() == "10.32.0.1/24"
    assert host.expose() == "10.32.0.1/24"
    assert host.addresses() == ["10.32.0.1/24"]
    assert host.nat_rules() == NatRules("weave", ("10.32.0.0/24",), ("10.32.0.0/24",))
    assert host.held() == ["10.32.0.1/24"]


@pytest.mark.parametrize(
    ("addresses", "nested"),
    [
        ("10.9.0.1/16 10.9.2.1/24 10.9.2.129/25", ("10.9.2.1/24", "10.9.2.129/25")),
        ("10.9.2.1/24 10.9.2.2/24 10.9.2.3/16", ("10.9.2.1/24",)),
        ("10.9.0.1/16 10.9.0.2/16 10.8.2.1/24", ()),
        ("fd00::1/48 fd00::2/64", ()),
    ],
)
def test_rules_name_one_address_in_each_ipv4_subnet_inside_another(addresses: str, nested: tuple[str, ...]) -> None:
    host = Host()
    host.expose(*addresses.split())
    assert host.nat_rules().nested == nested


@pytest.mark.parametrize(
    ("exposed", "closed", "enclosed"),
    [
        ("10.9.0.1/16 10.9.0.2/16", "10.9.2.1/24", {"10.9.2.0/24": "10.9.0.1"}),
        ("10.0.0.1/8 10.9.0.1/16", "10.9.2.1/24 10.8.2.1/24", {"10.8.2.0/24": "10.0.0.1", "10.9.2.0/24": "10.9.0.1"}),
        ("10.0.0.1/8", "10.9.0.1/16 10.9.2.1/24", {"10.9.0.0/16": "10.0.0.1", "10.9.2.0/24": "10.0.0.1"}),
        ("fd00::1/48", "fd00:0:0:2::1/64 10.9.2.1/24", {"fd00:0:0:2::/64": "fd00::1"}),
        ("10.9.0.1/24 10.8.0.1/16", "10.9.2.1/16", {}),
    ],
    ids=["first address", "narrowest subnet", "closed in between", "IPv6", "inside and beside"],
)
@pytest.mark.parametrize("is_exposed_first", [True, False])
def test_rules_pair_a_closed_subnet_with_an_address_in_the_exposed_one_around_it(
    exposed: str, closed: str, enclosed: dict[str, str], is_exposed_first: bool
) -> None:
    host = Host()
    requests = [(exposed, False), (closed, True)]
    for addresses, is_closed in requests if is_exposed_first else reversed(requests):
        host.expose(*addresses.split(), is_closed=is_closed)
    assert host.nat_rules().enclosed == tuple(enclosed.items())


def test_expose_does_not_complete_before_the_kernel_operations() -> None:
    host = Host()
    effects = host.book.happens(AttachRequested(RequestId(1), *EXPOSED, HOST_NETNS, (), False))
    assert of(effects, Answer) == []
    host.process(effects)
    assert host.answers == ["10.32.0.1/24"]


def test_nat_rules_are_added_before_the_bridge_address_and_removed_after_it() -> None:
    host = Host()
    host.expose()
    desired = host.book.replica.desired()
    kinds = [op.object for op in plan(desired, (), may_remove=True) if isinstance(op.object, NatRules | BridgeAddress)]
    assert [type(item) for item in kinds] == [NatRules, BridgeAddress]
    ops = plan((), desired, may_remove=True)
    kinds = [op.object for op in ops if isinstance(op.object, NatRules | BridgeAddress)]
    assert [type(item) for item in kinds] == [BridgeAddress, NatRules]


def test_masquerading_is_set_per_subnet_by_the_latest_expose() -> None:
    host = Host()
    host.expose("10.2.1.5/24", masquerade=False)
    host.expose("net:default", "192.168.7.7/24")
    assert host.nat_rules() == NatRules(
        "weave", ("10.2.1.0/24", "10.32.0.0/24", "192.168.7.0/24"), ("10.32.0.0/24", "192.168.7.0/24")
    )
    assert host.unmasked() == ["10.2.1.0/24"]
    host.expose("10.2.1.5/24")
    assert host.unmasked() == []
    rules = host.nat_rules()
    assert rules is not None
    assert "10.2.1.0/24" in rules.masqueraded


def test_hide_removes_address_nat_rules_and_dns_name_and_is_idempotent() -> None:
    host = Host()
    host.expose("10.2.1.5/24", masquerade=False)
    host.expose(name="gate.weave.local")
    assert host.names() == [("gate.weave.local.", "expose")]
    assert host.hide() == "10.32.0.1/24"
    assert host.names() == []
    assert host.addresses() == ["10.2.1.5/24"]
    assert host.hide() == ""
    assert host.hide("10.2.1.5/24") == "10.2.1.5/24"
    assert host.hide("10.2.1.5/24") == "10.2.1.5/24"
    assert (host.addresses(), host.nat_rules(), host.unmasked(), host.held()) == ([], None, [], [])


def test_hidden_address_stays_allocated_until_the_kernel_has_removed_it() -> None:
    host = Host()
    host.expose()
    effects = host.book.happens(DetachRequested(RequestId(9), *EXPOSED, ()))
    assert (of(effects, Answer), host.held()) == ([], ["10.32.0.1/24"])
    host.process(effects)
    host.settle()
    assert (host.addresses(), host.held()) == ([], [])


def test_repeated_expose_adds_another_dns_name() -> None:
    host = Host()
    host.expose(name="gate.weave.local")
    assert host.expose(name="door.weave.local") == "10.32.0.1/24"
    assert sorted(name for name, _ in host.names()) == ["door.weave.local.", "gate.weave.local."]


def test_externally_deleted_bridge_address_or_nat_rules_are_restored() -> None:
    host = Host()
    host.expose()
    for item in (BridgeAddress("weave", "10.32.0.1/24"), host.nat_rules()):
        assert item is not None
        host.kernel.lose(item)
        host.process(host.book.happens(KernelChanged()))
        host.process(host.book.happens(TimerFired("reconcile/dump")))
        host.settle()
        assert host.addresses() == ["10.32.0.1/24"]
        assert host.nat_rules() is not None


def test_agent_restart_does_not_touch_the_bridge_address_or_nat_rules() -> None:
    host = Host()
    host.expose(masquerade=False)
    stream = host.book.replica.store.stream(host.book.replica.facts.me)
    assert stream is not None
    touched: list[Op] = []

    def record_op(op: Op) -> OpResult | None:
        touched.append(op)
        return None

    host.kernel.fail = record_op
    restarted = Host((stream.delta(0),), host.kernel)
    assert [op for op in touched if isinstance(op.object, NatRules | BridgeAddress)] == []
    assert restarted.nat_rules() == NatRules("weave", ("10.32.0.0/24",), ())
    assert restarted.hide() == "10.32.0.1/24"
    assert restarted.nat_rules() is None


def test_host_stays_exposed_after_losing_its_journal() -> None:
    host = Host()
    host.expose("10.2.1.5/24", masquerade=False)
    host.expose()
    addresses, rules = host.addresses(), host.nat_rules()
    restarted = Host((), host.kernel)
    assert (restarted.addresses(), restarted.nat_rules()) == (addresses, rules)
    assert (restarted.held(), restarted.unmasked()) == (["10.32.0.1/24"], ["10.2.1.0/24"])
    assert restarted.hide("net:default", "10.2.1.5/24") == "10.2.1.5/24 10.32.0.1/24"


def test_addresses_exposed_by_a_previous_incarnation_merge_with_new_ones() -> None:
    before = Host()
    before.expose()
    stream = before.book.replica.store.stream(before.book.replica.facts.me)
    assert stream is not None
    host = Playbook(config(datapath=True, targets=("b",)), incarnation=2)
    host.start()
    host.happens(AttachRequested(RequestId(1), *EXPOSED, HOST_NETNS, ("192.168.7.7/24",), False))
    host.session(1, LOW)
    host.hears(1, Buckets((0,) * 64, False))
    host.hears(1, Have(((stream.origin, stream.head.seq),)))
    host.hears(1, Deltas((stream.delta(0),)))
    record = host.replica.facts.get(ME, attachment_key(*EXPOSED), AttachmentRecord)
    assert record is not None
    assert record.addresses == ("10.32.0.1/24", "192.168.7.7/24")


def test_expose_is_rolled_back_if_the_nat_rules_cannot_be_created() -> None:
    host = Host()
    refusal = Refused("edge weave: nft is not installed", "install the package nftables")
    host.kernel.fail = lambda op: refusal if isinstance(op.object, NatRules) and op.verb is not Verb.REMOVE else None
    assert host.expose() == "no: edge weave: nft is not installed; install the package nftables"
    assert (host.addresses(), host.held()) == ([], [])
    assert host.book.replica.facts.get(ME, attachment_key(*EXPOSED), AttachmentRecord) is None


def test_no_masq_local_adds_locally_owned_ranges_to_the_nat_rules() -> None:
    host = Host(no_masq_local=True)
    host.expose()
    rules = host.nat_rules()
    assert rules is not None
    assert rules.local == ("10.32.0.0-10.32.0.255",)


def test_reset_removes_the_bridge_address_and_nat_rules() -> None:
    host = Host()
    host.expose()
    host.process(host.book.happens(CommandReceived(RequestId(99), Leave())))
    host.settle()
    assert (host.addresses(), host.nat_rules()) == ([], None)


@pytest.mark.parametrize(("ifname", "netns"), [("ethwe", HOST_NETNS), ("weave", "/run/netns/x")])
def test_container_cannot_be_attached_under_the_reserved_expose_ident(ifname: str, netns: str) -> None:
    host = Host()
    host.process(host.book.happens(AttachRequested(RequestId(1), EXPOSED[0], ifname, netns, (), True)))
    assert host.answers == ["no: weave:expose refers to this host, not to a container; use 'weave expose'"]
