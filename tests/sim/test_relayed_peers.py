"""Tests what `weave doctor` advises for two hosts whose traffic is relayed."""

import pytest

from core.facts.keys import link_key, underlay_key
from core.facts.types import LinkRecord, UnderlayRecord, put
from core.health.diagnostic import ReportedProblem
from core.mesh.connections.shared_subnets import certain_nats_of
from core.views.problem_list import list_notices, list_problems
from sim.actions import CutPower, ForgetAddress
from sim.scenario import HostSpec
from sim.world.addresses import Addresses
from sim.world.names import address_of, nat_address_of
from tests.sim.sites import ANN, BOB, TWO_HOMES, VPS, network_of, status_of
from tests.unit.core.mesh.connections.known_facts import B, C, context_with
from tests.unit.sim.watched import SimulatedNetwork

PORTS = "TCP 6783, UDP 6783 and UDP 6784"


def notices(network: SimulatedNetwork) -> dict[str, ReportedProblem]:
    """Return the notices of ann about hosts that it has no connection to, by subject."""
    all_notices = list_notices(status_of(network, ANN))
    return {notice.subject: notice for notice in all_notices if "uses the transport" not in notice.result}


def test_doctor_names_the_host_and_its_nat_in_one_notice() -> None:
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    (notice,) = notices(network).values()
    nat = nat_address_of(BOB)
    assert notice.result == f"traffic to bob is relayed, because it is behind a NAT at {nat}"
    assert f"forward {PORTS} on that NAT to bob and run 'weave connect {nat}'" in notice.advice
    assert "or forward them to this host" in notice.advice
    assert list_problems(status_of(network, ANN)) == ()


def test_notice_ends_when_the_host_is_down() -> None:
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    network.perform(CutPower(BOB))
    network.wait(60_000)
    assert "bob" not in notices(network)


def test_no_link_is_advised_to_a_forgotten_host() -> None:
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    assert all(network.perform(ForgetAddress(ANN, nat_address_of(BOB))))
    network.wait(5_000)
    assert "bob" not in notices(network)


def test_each_host_behind_one_nat_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Addresses, "public", lambda _, host: nat_address_of(min(host, BOB)))
    network = network_of((*TWO_HOMES, HostSpec("far", (VPS,), behind_nat=True, lan="office")))
    network.wait(20_000)
    assert {name: notice.result.split()[-1] for name, notice in notices(network).items()} == {
        "bob": nat_address_of(BOB),
        "far": nat_address_of(BOB),
    }


def test_host_on_another_vlan_is_named_with_its_private_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Addresses, "public", lambda *_: nat_address_of(ANN))
    monkeypatch.setattr("sim.world.lans.PREFIX", 32)
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    (notice,) = notices(network).values()
    assert (
        notice.result == f"traffic to bob is relayed, although both hosts are behind the NAT at {nat_address_of(ANN)}"
    )
    assert notice.advice.endswith(f"run 'weave connect {address_of(BOB)}'")


@pytest.mark.parametrize(
    ("seen_at", "is_nat"), [("2001:db8:2::abcd", False), ("fe80::1%2", False), ("2001:db8:3::1", True)]
)
def test_unpublished_ipv6_address_is_not_taken_for_a_nat(seen_at: str, is_nat: bool) -> None:
    """A host dials from a temporary address (RFC 8981), but publishes only its stable ones."""
    underlay = put(underlay_key(), UnderlayRecord(("2001:db8:2::1/64",), 0, 0))
    link = LinkRecord(f"[{seen_at}]:40000", False, True, "sleeve")
    context = context_with({B: [underlay, put(link_key(C), link)], C: [put(link_key(B), link)]})
    assert certain_nats_of(context.facts, B) == ([seen_at] if is_nat else [])
