"""Tests IPsec (ESP) keys for VXLAN: they are offered only once installed, rotated without a gap, and never reused."""

from dataclasses import replace

import pytest

from core.effects import DumpKernel, Effect, Execute, SetTimer
from core.events import KernelDumped, LinkUp, OpsDone
from core.kernel.objects import FASTDP, EspAssociation, EspPolicy, KernelObject, OverlayFirewall, Refused, Tunnel, Verb
from core.kernel.plan import plan
from core.kernel.reconciler import RUN_TIMER
from core.mesh.forwarding.ipsec_rekey import RENEW_MIN_MS, RETIRE_MS, TIMER
from core.protocol.messages import EspOffer, EspTaken, Hello
from core.types import HostPort, LinkId
from crdt.fact import Delta
from sim.world.kernel import FakeKernel
from tests.unit.core.frames import NEXT_SESSION, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH, LOW, config, hello, of, sent

SPI = 0xABCDEF01


class EspHost(DatapathHost):
    """A host with a fake kernel, and a neighbour with the same password."""

    def __init__(self, kernel: FakeKernel | None = None, streams: tuple[Delta, ...] = (), **changes: object) -> None:
        self.kernel = kernel or FakeKernel()
        super().__init__(config(datapath=True, has_password=True, esp=True, **changes), streams)
        self.run_effects(self.happens(KernelDumped(() if kernel is None else kernel.dump())))

    def run_effects(self, effects: list[Effect]) -> list[Effect]:
        """Execute kernel effects and their follow-up effects, and return all of them."""
        all_effects = list(effects)
        for _ in range(20):
            has_executed = False
            for effect in tuple(effects):
                if isinstance(effect, Execute):
                    effects = self.happens(OpsDone(tuple((op, self.kernel.execute(op)) for op in effect.ops)))
                    has_executed = True
                elif isinstance(effect, DumpKernel):
                    effects = self.happens(KernelDumped(self.kernel.dump()))
                    has_executed = True
            if not has_executed:
                self.advance(10)
                effects = self.fire_timer(RUN_TIMER)
                if not of(effects, Execute):
                    return [*all_effects, *effects]
            all_effects += effects
        return all_effects

    def connect(self, number: int = 1, session: str = SESSION) -> list[Effect]:
        self.accept(number, session, is_encrypted=True, esp=True)
        self.receive_peer_facts(number)
        return self.run_effects([])

    def installed(self, *kinds: type[KernelObject]) -> list[KernelObject]:
        return [item for item in self.kernel.observe() if isinstance(item, kinds)]

    def associations(self) -> list[EspAssociation]:
        return [item for item in self.kernel.observe() if isinstance(item, EspAssociation)]

    def with_byte_count(self, *, is_inbound: bool, size_bytes: int) -> list[KernelObject]:
        """Return the kernel state with this byte count on the security associations of one direction."""
        return [
            replace(item, size_bytes=size_bytes if item.is_inbound == is_inbound else 0)
            if isinstance(item, EspAssociation)
            else item
            for item in self.kernel.observe()
        ]

    def esp_policy(self) -> EspPolicy:
        (policy,) = self.installed(EspPolicy)
        assert isinstance(policy, EspPolicy)
        return policy


def test_hello_advertises_kernel_esp_support() -> None:
    host = EspHost()
    assert sent(host.link(9), Hello)[0].esp


def test_outbound_vxlan_is_blocked_until_the_neighbour_offers_a_key() -> None:
    host = EspHost()
    offer = sent(host.connect(), EspOffer)[0]
    assert host.installed(OverlayFirewall) == [OverlayFirewall(6784)]
    assert host.esp_policy() == EspPolicy("10.0.0.9", 6784, 0)
    (inbound,) = host.associations()
    assert inbound == EspAssociation("10.0.0.9", True, offer.spi, 6784, SESSION, 0, from_dialler=True)
    assert offer.epoch == 0
    assert [item.tries_fastdp for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [True]


@pytest.fixture(autouse=True)
def no_clock_jump_detection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable clock jump detection, which the frozen wall clock of a `Playbook` would trigger."""
    monkeypatch.setattr("core.mesh.connections.reauthentication.JUMP_MS", 1 << 62)


def test_security_association_is_offered_only_after_it_is_installed() -> None:
    host = EspHost()
    host.kernel.fail = lambda op: Refused("no", "none") if isinstance(op.object, EspAssociation) else None
    assert sent(host.connect(), EspOffer) == []
    host.kernel.fail = None
    host.advance(RENEW_MIN_MS)
    offers = sent(host.run_effects(host.fire_timer(TIMER + HIGH)), EspOffer)
    assert [offer.epoch for offer in offers] == [1], "a rejected epoch is not retried"


def test_offered_security_association_is_installed_and_acknowledged() -> None:
    host = EspHost()
    host.connect()
    effects = host.run_effects(host.hears(1, EspOffer(0, SPI)))
    assert [message.epoch for message in sent(effects, EspTaken)] == [0]
    assert host.esp_policy().spi == SPI
    outbound = EspAssociation("10.0.0.9", False, SPI, 6784, SESSION, 0, from_dialler=False)
    assert [item for item in host.associations() if not item.is_inbound] == [outbound]
    assert not sent(host.run_effects(host.hears(1, EspOffer(0, SPI + 1))), EspTaken), (
        "a second offer for the same epoch is ignored"
    )
    assert host.esp_policy().spi == SPI


def test_key_is_rotated_on_schedule_and_retired_after_the_new_one_is_in_use() -> None:
    host = EspHost()
    host.connect()
    first = host.associations()
    timers = [effect for effect in of(host.hears(1, EspTaken(0)), SetTimer) if effect.name == TIMER + HIGH]
    assert timers[-1].due_ms == host.now_ms + RETIRE_MS
    host.advance(RETIRE_MS)
    host.run_effects(host.fire_timer(TIMER + HIGH))
    assert host.associations() == first
    host.advance(3_600_000)
    offer = sent(host.run_effects(host.fire_timer(TIMER + HIGH)), EspOffer)[0]
    assert offer.epoch == 1
    assert len(host.associations()) == 2, "both keys are valid during the rotation"
    host.hears(1, EspTaken(1))
    host.advance(RETIRE_MS)
    host.run_effects(host.fire_timer(TIMER + HIGH))
    assert [item.epoch for item in host.associations()] == [1]


def test_key_is_rotated_when_it_reaches_the_byte_limit() -> None:
    host = EspHost(rotate_bytes=1000)
    host.connect()
    host.hears(1, EspTaken(0))
    host.advance(RENEW_MIN_MS)
    offered_epochs: dict[int, list[int]] = {}
    for size in (999, 1000):
        effects = host.happens(KernelDumped(tuple(host.with_byte_count(is_inbound=True, size_bytes=size))))
        host.advance(1)
        due = [effect for effect in of(effects, SetTimer) if effect.name == TIMER + HIGH]
        effects = host.run_effects(effects) + (host.run_effects(host.fire_timer(TIMER + HIGH)) if due else [])
        assert not [op for effect in of(effects, Execute) for op in effect.ops if op.verb is not Verb.CREATE]
        offered_epochs[size] = [offer.epoch for offer in sent(effects, EspOffer)]
    assert offered_epochs == {999: [], 1000: [1]}


def test_sender_requests_a_rekey_once_at_twice_the_byte_limit() -> None:
    host = EspHost(rotate_bytes=1000)
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    rekey_requests = [
        [message.epoch for message in sent(host.happens(KernelDumped(tuple(objects))), EspTaken)]
        for size in (1999, 2000, 2001)
        for objects in [host.with_byte_count(is_inbound=False, size_bytes=size)]
    ]
    assert rekey_requests == [[], [-1], []]


def test_outbound_rekey_switches_to_the_new_key_before_removing_the_old_one() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    effects = host.run_effects(host.hears(1, EspOffer(1, SPI + 1)))
    steps = [
        (op.verb, op.object.spi)
        for effect in of(effects, Execute)
        for op in effect.ops
        if isinstance(op.object, EspAssociation | EspPolicy)
    ]
    assert steps == [(Verb.CREATE, SPI + 1), (Verb.CHANGE, SPI + 1), (Verb.REMOVE, SPI)]
    assert [message.epoch for message in sent(effects, EspTaken)] == [1]


def test_deleted_security_association_is_rekeyed_instead_of_reinstalled() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    for item in host.associations():
        host.kernel.lose(item)
    effects = host.run_effects(host.happens(KernelDumped(host.kernel.dump())))
    assert [message.epoch for message in sent(effects, EspTaken)] == [-1], "a new key is requested from the neighbour"
    assert host.esp_policy().spi == 0, "outbound traffic is blocked until then"
    assert host.associations() == []
    host.advance(RENEW_MIN_MS)
    assert [offer.epoch for offer in sent(host.run_effects(host.fire_timer(TIMER + HIGH)), EspOffer)] == [1]
    host.run_effects(host.hears(1, EspOffer(1, SPI + 1)))
    assert host.esp_policy().spi == SPI + 1


def test_replaced_key_is_removed_even_while_other_objects_must_stay() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    inbound, old = sorted(host.associations(), key=lambda item: not item.is_inbound)
    new, unknown = replace(old, spi=SPI + 1, epoch=1), replace(old, spi=SPI + 2, session=NEXT_SESSION)
    ops = plan([new], [inbound, old, new, unknown], may_remove=False)
    assert [(op.verb, op.object) for op in ops] == [(Verb.REMOVE, old)]


def test_keys_of_a_previous_agent_do_not_replace_each_other() -> None:
    # The kernel stores neither session nor epoch, so these are the same for all neighbours.
    desired, other = (EspAssociation(address, True, SPI, 6784, "", -1, False) for address in ("10.0.0.8", "10.0.0.9"))
    assert plan([desired], [desired, other], may_remove=False) == ()


def test_refused_new_key_is_requested_again_while_the_old_one_stays_in_use() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    host.kernel.fail = lambda op: Refused("not permitted", "") if isinstance(op.object, EspAssociation) else None
    effects = host.run_effects(host.hears(1, EspOffer(1, SPI + 1)))
    assert [message.epoch for message in sent(effects, EspTaken)] == [-1], "otherwise the neighbour waits for ever"
    assert host.esp_policy().spi == SPI


def test_loss_of_the_old_key_requests_no_other_while_its_replacement_is_pending() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    (old,) = (item for item in host.associations() if not item.is_inbound)
    host.kernel.lose(old)
    effects = host.hears(1, EspOffer(1, SPI + 1)) + host.happens(KernelDumped(host.kernel.dump()))
    assert [message.epoch for message in sent(host.run_effects(effects), EspTaken)] == [1]
    assert host.esp_policy().spi == SPI + 1


def test_key_that_was_confirmed_after_the_next_offer_outlasts_later_offers() -> None:
    host = EspHost()
    host.connect()
    for epoch in range(1, 6):
        host.hears(1, EspTaken(-1))
        host.advance(RENEW_MIN_MS)
        assert [offer.epoch for offer in sent(host.run_effects(host.fire_timer(TIMER + HIGH)), EspOffer)] == [epoch]
        if epoch == 1:
            host.hears(1, EspTaken(0))
    assert sorted(item.epoch for item in host.associations()) == [0, 3, 4, 5]


def test_confirmation_of_an_epoch_that_was_never_offered_retires_no_key() -> None:
    host = EspHost()
    host.connect()
    host.hears(1, EspTaken(1))
    host.advance(RETIRE_MS)
    host.run_effects(host.fire_timer(TIMER + HIGH))
    assert [item.epoch for item in host.associations()] == [0]


def test_rekey_request_from_the_neighbour_triggers_a_new_offer() -> None:
    host = EspHost()
    host.connect()
    host.hears(1, EspTaken(-1))
    host.advance(RENEW_MIN_MS)
    assert [offer.epoch for offer in sent(host.run_effects(host.fire_timer(TIMER + HIGH)), EspOffer)] == [1]


def test_inbound_keys_do_not_accumulate_while_the_neighbour_refuses_every_new_one() -> None:
    sender, receiver = EspHost(), EspHost()
    sender.connect()

    def deliver_offers(effects: list[Effect]) -> None:
        for offer in sent(effects, EspOffer):
            for response in sent(sender.run_effects(sender.hears(1, offer)), EspTaken):
                receiver.run_effects(receiver.hears(1, response))

    deliver_offers(receiver.connect())
    sender.kernel.fail = lambda op: Refused("not permitted", "") if isinstance(op.object, EspAssociation) else None
    receiver.advance(3_600_000)
    for _ in range(60):
        deliver_offers(receiver.run_effects(receiver.fire_timer(TIMER + HIGH)))
        receiver.advance(RENEW_MIN_MS)
    spis = [item.spi for item in receiver.associations()]
    assert sender.esp_policy().spi in spis
    assert len(spis) <= 8


def test_keys_of_an_earlier_session_stay_in_use_until_the_new_one_has_its_own() -> None:
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    host.hears(1, EspTaken(0))
    host.link_down(1)
    host.run_effects([])
    assert host.esp_policy().spi == SPI, "a held link keeps its keys"
    host.accept(2, NEXT_SESSION, is_encrypted=True, esp=True)
    host.run_effects([])
    assert host.esp_policy().spi == SPI
    assert {item.session for item in host.associations()} == {SESSION, NEXT_SESSION}
    host.run_effects(host.hears(2, EspOffer(0, SPI + 1)))
    host.hears(2, EspTaken(0))
    host.advance(RETIRE_MS)
    host.run_effects(host.fire_timer(TIMER + HIGH))
    assert host.esp_policy().spi == SPI + 1
    assert {item.session for item in host.associations()} == {NEXT_SESSION}


def test_esp_offer_is_ignored_on_a_session_without_esp() -> None:
    host = EspHost()
    host.accept(1, is_encrypted=True, esp=False)
    host.receive_peer_facts(1)
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    assert not host.installed(EspPolicy, EspAssociation)


def add_second_host_behind_the_nat(host: EspHost) -> None:
    host.happens(LinkUp(LinkId(7), False, HostPort("10.0.0.9", 40_001), None, "7" * 16, True))
    host.hears(7, hello(LOW, esp=True))
    host.run_effects(host.hears(7, EspOffer(0, SPI + 7)))


def two_hosts_behind_one_nat() -> EspHost:
    """Return a host whose first neighbour uses ESP."""
    host = EspHost()
    host.connect()
    host.run_effects(host.hears(1, EspOffer(0, SPI)))
    host.run_effects(host.path_up(FASTDP))
    add_second_host_behind_the_nat(host)
    assert host.esp_policy().spi == SPI
    return host


@pytest.mark.parametrize("has_lost_probes", [False, True])
def test_host_behind_a_shared_nat_keeps_the_policy_in_its_next_session(has_lost_probes: bool) -> None:
    host = two_hosts_behind_one_nat()
    if has_lost_probes:
        host.path_up("sleeve")
        host.run_effects(host.path_down(FASTDP))
    host.link_down(1)
    host.connect(2, NEXT_SESSION)
    assert host.esp_policy().spi == SPI
    host.run_effects(host.hears(2, EspOffer(0, SPI + 1)))
    assert host.esp_policy().spi == SPI + 1


def test_host_behind_a_shared_nat_keeps_the_policy_through_a_restart_of_this_agent() -> None:
    before = two_hosts_behind_one_nat()
    store = before.replica.store
    host = EspHost(before.kernel, tuple(store.delta_for(origin, 0) for origin in store.origins()))
    add_second_host_behind_the_nat(host)
    assert host.esp_policy().spi == SPI


def test_host_without_the_policy_does_not_keep_the_old_keys_of_the_other() -> None:
    host = two_hosts_behind_one_nat()
    host.run_effects(host.hears(1, EspOffer(1, SPI + 1)))
    assert {item.spi for item in host.associations() if not item.is_inbound} == {SPI + 1, SPI + 7}
