"""Tests exports that forward to an import of the exporting host itself, as `weave service route` can define."""

import pytest

from core.events import ServiceSet, UnderlayChanged
from core.facts.keys import endpoint_key, service_key
from core.facts.types import EndpointRecord, ServiceRecord, put
from core.services.status import ServiceStatus
from core.types import PeerName, address_of
from tests.unit.core.services.service_host import Host, export
from tests.unit.core.views.topology_map.facts import ANN, BOB, Hosts

HOST, SERVER = "192.0.2.1", "192.0.2.7"


def routing_host(server: str = SERVER, port: int = 5432) -> Host:
    """Return a host that imports a server as `db:5432`, and exports that as `gate`."""
    host = Host()
    host.process(host.book.happens(UnderlayChanged((f"{HOST}/24",), 1376, (1376,))))
    host.healthy[f"{server}:{port}"] = (server,)
    host.run_command(ServiceSet("db", "import", "5432", (), (f"{server}:{port}",)))
    [imported] = host.listeners()
    host.healthy[f"{imported.address}:5432"] = (imported.address,)
    host.run_command(export("gate", "15432", "db:5432"))
    return host


@pytest.mark.parametrize(("server", "port", "works"), [(SERVER, 5432, False), (HOST, 5433, False), (HOST, 5432, True)])
def test_own_import_is_no_healthy_endpoint_unless_the_host_itself_has_the_port(
    server: str, port: int, works: bool
) -> None:
    host = routing_host(server, port)
    _, gate = host.services()
    assert (gate.answering, "import db on another host" in gate.problem) == (works, not works)
    assert len(host.listeners()) == 2, "the target may be an unknown name of the host itself"


def test_other_endpoints_get_all_connections() -> None:
    host = routing_host()
    host.healthy["10.32.0.7:5432"] = (host.attach("replica", "10.32.0.7/24"),)
    host.run_command(export("gate", "15432", "db:5432", "replica:5432"))
    [listener] = (listener for listener in host.listeners() if listener.port == 15432)
    assert listener.targets == (("10.32.0.7", 5432),)
    _, gate = host.services()
    assert (gate.answering, len(gate.endpoints), gate.problem) == (1, 2, "")


def route(exporting: tuple[PeerName, ...], importing: tuple[PeerName, ...]) -> ServiceStatus:
    hosts, addresses = Hosts(), {ANN: "10.32.0.1", BOB: "10.32.0.2"}
    for name, kind, peers, target in (
        ("db", "import", importing, f"{SERVER}:80"),
        ("gate", "export", exporting, "db:80"),
    ):
        hosts.publish(
            ANN, put(service_key(name), ServiceRecord(name, 1, kind, "tcp", 80, peers, (target,), (), "tcp", 7))
        )
        for peer in importing:
            address = address_of(addresses[peer])
            hosts.publish(
                peer, put(endpoint_key(name, target, address, 80), EndpointRecord(name, target, address, 24, 80, 8))
            )
    for peer, text in addresses.items():
        hosts.expose(peer, f"{text}/24")
    return hosts.past().services()[1]


def test_hosts_that_both_import_and_export_use_each_other() -> None:
    gate = route((ANN, BOB), (ANN, BOB))
    assert (gate.answering, gate.problem) == (2, "")


def test_only_importing_host_is_named_among_the_exporting_ones() -> None:
    gate = route((ANN, BOB), (BOB,))
    assert gate.answering == 1
    assert gate.problem.startswith("bob refuses its clients")
    assert route((ANN,), (BOB,)).problem == ""
