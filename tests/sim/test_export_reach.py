"""Tests at which addresses an export is said to be open, and when its notes are final."""

from dataclasses import replace

from core.facts.keys import underlay_key
from core.facts.types import UnderlayRecord, put
from core.services.status import EndpointStatus, ServiceStatus
from core.types import address_of as parsed
from core.views.export_reach import ExportReach, export_reach
from core.wording.lists import NAMES_MAX
from crdt.fact import Fact
from sim.actions import Expose, Kill
from sim.scenario import HostSpec
from sim.world.names import address_of, nat_address_of, peer_name
from tests.sim.sites import ANN, BOB, TWO_HOMES, VPS, network_of, reconfigure, replica_of
from tests.unit.sim.watched import SimulatedNetwork

HEALTHY = EndpointStatus(parsed("10.32.0.7"), 80, peer_name(BOB), "")
EXPORT = ServiceStatus("web", "export", "tcp", 8080, (), ("web:80",), "tcp", (HEALTHY,), "", 0)


def reach(network: SimulatedNetwork, *hosts: int, **changes: object) -> ExportReach:
    snapshot = replica_of(network, BOB).snapshot(network.world.hosts[BOB].clock.at(network.world.now_us))
    export = replace(EXPORT, hosts=tuple(map(peer_name, hosts)), **changes)
    return export_reach(snapshot.context, snapshot.status, export)


def test_each_exporting_host_is_listed_with_its_addresses_and_its_nat() -> None:
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    assert reach(network, ANN).lines == (
        "while web has a healthy endpoint, port 8080/tcp is open to any client at every address of these hosts:",
        f"  ann: {address_of(ANN)}; also {nat_address_of(ANN)}, if that NAT forwards the port",
    )
    sentence, *rows = reach(network).lines
    assert sentence.endswith("of all hosts, also of those that join later:")
    assert [row.split(":")[0] for row in rows] == ["  ann", "  bob", "  vps"]


def test_long_list_begins_with_the_public_hosts() -> None:
    homes = (HostSpec(f"home{number}", (VPS,), lan="provider") for number in range(NAMES_MAX))
    network = network_of((HostSpec("vps", lan="provider", starts=False), *homes))
    network.world.network.lans.servers.add(VPS)
    reconfigure(network, VPS)
    network.wait(20_000)
    _, first, *_, last = reach(network).lines
    assert first.startswith("  vps: ")
    assert f"{nat_address_of(VPS)} (public)" in first
    assert last == "  and 1 more"


def test_export_is_settled_once_it_is_healthy_and_its_hosts_have_their_addresses() -> None:
    network = network_of(TWO_HOMES)
    network.perform(Expose(ANN))
    network.wait(20_000)
    (subnet,) = replica_of(network, BOB).config.subnets
    healthy = replace(HEALTHY, address=subnet.lo + 7)
    assert reach(network, ANN, endpoints=(healthy,)).is_settled
    assert not reach(network, ANN, VPS, endpoints=(healthy,)).is_settled
    assert not reach(network, ANN, endpoints=(replace(healthy, problem="unhealthy"),)).is_settled
    assert not reach(network, ANN, endpoints=(healthy,), problem="the port is taken").is_settled


def test_host_that_is_down_does_not_delay_the_notes() -> None:
    network = network_of(TWO_HOMES)
    network.perform(Expose(VPS))
    network.wait(20_000)
    network.perform(Kill(ANN))
    network.wait(120_000)
    (subnet,) = replica_of(network, BOB).config.subnets
    assert reach(network, ANN, VPS, endpoints=(replace(HEALTHY, address=subnet.lo + 7),)).is_settled


def test_ipv6_address_is_listed_only_for_an_ipv6_endpoint() -> None:
    network = network_of(TWO_HOMES)
    network.wait(20_000)
    change = put(underlay_key(), UnderlayRecord(("192.168.7.11/24", "2001:db8::5/64"), 0, 1376))
    fact = Fact(1_000, change.key, change.kind, change.body)
    replica_of(network, BOB).facts.absorb(replica_of(network, ANN).facts.me, [fact])
    assert "2001:db8::5" not in reach(network, ANN).lines[1]
    assert "2001:db8::5" in reach(network, ANN, endpoints=(replace(HEALTHY, address=parsed("fd00:7::7")),)).lines[1]
