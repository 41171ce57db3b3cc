"""Tests which local address an inbound IPsec security association uses: the one that the neighbour knows."""

import pytest

from core.kernel.objects import EspAssociation, EspCipher
from datapath.ipsec.esp import Esp
from datapath.netlink import interfaces, xfrm
from datapath.netlink.xfrm import SecurityAssociation

SESSION, PORT = "0123456789abcdef", 6784
INBOUND = EspAssociation("2001:db8::9", True, 0x1234, PORT, SESSION, 0, from_dialler=True)


class FakeXfrm:
    """A fake XFRM database that stores security associations."""

    def __init__(self) -> None:
        self.added: list[SecurityAssociation] = []

    def add_association(self, state: SecurityAssociation, _cipher: EspCipher, _key: bytes) -> None:
        self.added.append(state)

    def associations(self) -> tuple[SecurityAssociation, ...]:
        return tuple(self.added)


@pytest.mark.parametrize(("known", "expected"), [("2001:db8::1", "2001:db8::1"), ("", "2001:db8::2")])
def test_inbound_sa_uses_the_local_address_known_to_the_neighbour_or_the_route_source(
    monkeypatch: pytest.MonkeyPatch, known: str, expected: str
) -> None:
    monkeypatch.setattr(interfaces, "route_to", lambda _: (1, "2001:db8::2"))
    kernel = FakeXfrm()
    monkeypatch.setattr(xfrm, "add_association", kernel.add_association)
    monkeypatch.setattr(xfrm, "associations", kernel.associations)
    esp = Esp(PORT, lambda _: bytes(32), lambda _: known)
    esp.ensure_association(INBOUND)
    assert [state.destination for state in kernel.added] == [expected]
    assert list(esp.observe_associations()) == [INBOUND], "the association is not reported as missing"
