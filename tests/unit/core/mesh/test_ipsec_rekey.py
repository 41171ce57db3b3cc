"""Tests IPsec (ESP) keys for VXLAN: they are offered only once installed, rotated without a gap, and never reused."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.effects import DumpKernel, Effect, Execute, SetTimer
from core.events import KernelDumped, OpsDone
from core.kernel.objects import EspAssociation, EspPolicy, KernelObject, OverlayFirewall, Refused, Tunnel, Verb
from core.kernel.reconciler import RUN_TIMER
from core.mesh.ipsec_rekey import RENEW_MIN_MS, RETIRE_MS, TIMER
from core.protocol.messages import EspOffer, EspTaken, Hello
from sim.world.kernel import FakeKernel
from tests.unit.core.mesh.test_mesh_paths import NEXT, SESSION, Frames, config
from tests.unit.core.playbook import HIGH, of, sent

SPI = 0xABCDEF01


class Sealed(Frames):
    """A host with a fake kernel, and a neighbour with the same password."""

    def __init__(self, **changes: object) -> None:
        self.kernel = FakeKernel()
        super().__init__(config(datapath=True, has_password=True, esp=True, **changes))
        self.works(self.happens(KernelDumped(())))

    def works(self, effects: list[Effect]) -> list[Effect]:
        """Execute kernel effects and their follow-up effects, and return all of them."""
        found = list(effects)
        for _ in range(20):
            done = False
            for effect in tuple(effects):
                if isinstance(effect, Execute):
                    effects = self.happens(OpsDone(tuple((op, self.kernel.execute(op)) for op in effect.ops)))
                    done = True
                elif isinstance(effect, DumpKernel):
                    effects = self.happens(KernelDumped(self.kernel.dump()))
                    done = True
            if not done:
                self.passes(10)
                effects = self.fires(RUN_TIMER)
                if not of(effects, Execute):
                    return [*found, *effects]
            found += effects
        return found

    def meets(self, number: int = 1, session: str = SESSION) -> list[Effect]:
        self.opens(number, session, is_sealed=True, esp=True)
        self.learns(number)
        return self.works([])

    def holds(self, *kinds: type[KernelObject]) -> list[KernelObject]:
        return [item for item in self.kernel.observe() if isinstance(item, kinds)]

    def associations(self) -> list[EspAssociation]:
        return [item for item in self.kernel.observe() if isinstance(item, EspAssociation)]

    def with_load(self, *, is_inbound: bool, size_bytes: int) -> list[KernelObject]:
        """Return the kernel state with this byte count on the security associations of one direction."""
        return [
            replace(item, size_bytes=size_bytes if item.is_inbound == is_inbound else 0)
            if isinstance(item, EspAssociation)
            else item
            for item in self.kernel.observe()
        ]

    def seal(self) -> EspPolicy:
        (found,) = self.holds(EspPolicy)
        assert isinstance(found, EspPolicy)
        return found


def test_hello_advertises_kernel_esp_support() -> None:
    book = Sealed()
    assert sent(book.link(9), Hello)[0].esp


def test_outbound_vxlan_is_blocked_until_the_neighbour_offers_a_key() -> None:
    book = Sealed()
    offer = sent(book.meets(), EspOffer)[0]
    assert book.holds(OverlayFirewall) == [OverlayFirewall(6784)]
    assert book.seal() == EspPolicy("10.0.0.9", 6784, 0)
    (inbound,) = book.associations()
    assert inbound == EspAssociation("10.0.0.9", True, offer.spi, 6784, SESSION, 0, from_dialler=True)
    assert offer.epoch == 0
    assert [item.tries_fastdp for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [True]


@pytest.fixture(autouse=True)
def no_jumps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable clock jump detection, which the frozen wall clock of a `Playbook` would trigger."""
    monkeypatch.setattr("core.mesh.reauthentication.JUMP_MS", 1 << 62)


def test_security_association_is_offered_only_after_it_is_installed() -> None:
    book = Sealed()
    book.kernel.fail = lambda op: Refused("no", "none") if isinstance(op.object, EspAssociation) else None
    assert sent(book.meets(), EspOffer) == []
    book.kernel.fail = None
    book.passes(RENEW_MIN_MS)
    offers = sent(book.works(book.fires(TIMER + HIGH)), EspOffer)
    assert [offer.epoch for offer in offers] == [1], "one that was refused is not tried again"


def test_offered_security_association_is_installed_and_acknowledged() -> None:
    book = Sealed()
    book.meets()
    effects = book.works(book.hears(1, EspOffer(0, SPI)))
    assert [message.epoch for message in sent(effects, EspTaken)] == [0]
    assert book.seal().spi == SPI
    out = EspAssociation("10.0.0.9", False, SPI, 6784, SESSION, 0, from_dialler=False)
    assert [item for item in book.associations() if not item.is_inbound] == [out]
    assert not sent(book.works(book.hears(1, EspOffer(0, SPI + 1))), EspTaken), "an epoch is offered once"
    assert book.seal().spi == SPI


def test_key_is_rotated_on_schedule_and_retired_after_the_new_one_is_in_use() -> None:
    book = Sealed()
    book.meets()
    first = book.associations()
    timers = [effect for effect in of(book.hears(1, EspTaken(0)), SetTimer) if effect.name == TIMER + HIGH]
    assert timers[-1].due_ms == book.now_ms + RETIRE_MS
    book.passes(RETIRE_MS)
    book.works(book.fires(TIMER + HIGH))
    assert book.associations() == first
    book.passes(3_600_000)
    offer = sent(book.works(book.fires(TIMER + HIGH)), EspOffer)[0]
    assert offer.epoch == 1
    assert len(book.associations()) == 2, "both serve"
    book.hears(1, EspTaken(1))
    book.passes(RETIRE_MS)
    book.works(book.fires(TIMER + HIGH))
    assert [item.epoch for item in book.associations()] == [1]


def test_key_is_rotated_when_it_reaches_the_byte_limit() -> None:
    book = Sealed(rotate_bytes=1000)
    book.meets()
    book.hears(1, EspTaken(0))
    book.passes(RENEW_MIN_MS)
    carried: dict[int, list[int]] = {}
    for size in (999, 1000):
        effects = book.happens(KernelDumped(tuple(book.with_load(is_inbound=True, size_bytes=size))))
        book.passes(1)
        due = [effect for effect in of(effects, SetTimer) if effect.name == TIMER + HIGH]
        effects = book.works(effects) + (book.works(book.fires(TIMER + HIGH)) if due else [])
        assert not [op for effect in of(effects, Execute) for op in effect.ops if op.verb is not Verb.CREATE]
        carried[size] = [offer.epoch for offer in sent(effects, EspOffer)]
    assert carried == {999: [], 1000: [1]}


def test_sender_requests_a_rekey_once_at_twice_the_byte_limit() -> None:
    book = Sealed(rotate_bytes=1000)
    book.meets()
    book.works(book.hears(1, EspOffer(0, SPI)))
    asked = [
        [message.epoch for message in sent(book.happens(KernelDumped(tuple(objects))), EspTaken)]
        for size in (1999, 2000, 2001)
        for objects in [book.with_load(is_inbound=False, size_bytes=size)]
    ]
    assert asked == [[], [-1], []]


def test_outbound_rekey_switches_to_the_new_key_before_removing_the_old_one() -> None:
    book = Sealed()
    book.meets()
    book.works(book.hears(1, EspOffer(0, SPI)))
    effects = book.works(book.hears(1, EspOffer(1, SPI + 1)))
    steps = [
        (op.verb, op.object.spi)
        for effect in of(effects, Execute)
        for op in effect.ops
        if isinstance(op.object, EspAssociation | EspPolicy)
    ]
    assert steps == [(Verb.CREATE, SPI + 1), (Verb.CHANGE, SPI + 1), (Verb.REMOVE, SPI)]
    assert [message.epoch for message in sent(effects, EspTaken)] == [1]


def test_deleted_security_association_is_rekeyed_instead_of_reinstalled() -> None:
    book = Sealed()
    book.meets()
    book.works(book.hears(1, EspOffer(0, SPI)))
    for item in book.associations():
        book.kernel.lose(item)
    effects = book.works(book.happens(KernelDumped(book.kernel.dump())))
    assert [message.epoch for message in sent(effects, EspTaken)] == [-1], "the neighbour is asked for another"
    assert book.seal().spi == 0, "and meanwhile nothing leaves"
    assert book.associations() == []
    book.passes(RENEW_MIN_MS)
    assert [offer.epoch for offer in sent(book.works(book.fires(TIMER + HIGH)), EspOffer)] == [1]
    book.works(book.hears(1, EspOffer(1, SPI + 1)))
    assert book.seal().spi == SPI + 1


def test_rekey_request_from_the_neighbour_triggers_a_new_offer() -> None:
    book = Sealed()
    book.meets()
    book.hears(1, EspTaken(-1))
    book.passes(RENEW_MIN_MS)
    assert [offer.epoch for offer in sent(book.works(book.fires(TIMER + HIGH)), EspOffer)] == [1]


def test_keys_of_an_earlier_session_stay_in_use_until_the_new_one_has_its_own() -> None:
    book = Sealed()
    book.meets()
    book.works(book.hears(1, EspOffer(0, SPI)))
    book.hears(1, EspTaken(0))
    book.loses(1)
    book.works([])
    assert book.seal().spi == SPI, "a held link keeps its keys"
    book.opens(2, NEXT, is_sealed=True, esp=True)
    book.works([])
    assert book.seal().spi == SPI
    assert {item.session for item in book.associations()} == {SESSION, NEXT}
    book.works(book.hears(2, EspOffer(0, SPI + 1)))
    book.hears(2, EspTaken(0))
    book.passes(RETIRE_MS)
    book.works(book.fires(TIMER + HIGH))
    assert book.seal().spi == SPI + 1
    assert {item.session for item in book.associations()} == {NEXT}


def test_esp_offer_is_ignored_on_a_session_without_esp() -> None:
    book = Sealed()
    book.opens(1, is_sealed=True, esp=False)
    book.learns(1)
    book.works(book.hears(1, EspOffer(0, SPI)))
    assert not book.holds(EspPolicy, EspAssociation)
