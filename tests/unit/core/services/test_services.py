"""Tests services (forwarded ports) on one host: commands, endpoint health checks, and the desired kernel state."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.dns.records import EXPORTED, IMPORTED
from core.effects import CheckEndpoints, Effect
from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    ContainerGone,
    EndpointsChecked,
    NameAdd,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
)
from core.facts.keys import endpoint_key, link_key, service_key
from core.facts.types import EndpointRecord, LinkRecord, NameRecord, PortRecord, ServiceRecord, put
from core.ipam.address_range import universe_of
from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import Op, OpResult
from core.protocol.messages import Deltas
from core.services.health_checks import Check, CheckResult
from core.services.listeners import TARGETS_MAX
from core.services.status import ServiceStatus
from core.types import Address, PeerName, address_of, address_text, cidr_of
from crdt.fact import Change, Delta, Origin
from crdt.stream import Stream
from sim.world.kernel import FakeKernel
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import LOW, ME, config


class Bench(Driven):
    """A host whose health check results the test controls."""

    def __init__(self, *streams: Delta, kernel: FakeKernel | None = None, is_slow: bool = False) -> None:
        self.asked = CheckEndpoints((), ())
        self.well: dict[str, tuple[str, ...]] = {}
        self.taken: tuple[tuple[str, int], ...] = ()
        self.is_slow = is_slow
        super().__init__(config(datapath=True), streams, kernel)

    def carry_out(self, effect: Effect) -> None:
        super().carry_out(effect)
        if isinstance(effect, CheckEndpoints):
            self.asked = effect
            if not self.is_slow:
                self.look()

    def look(self) -> None:
        """Run all checks."""
        results = []
        for check in self.asked.checks:
            found = self.well.get(f"{check.host}:{check.port}", ())
            results.append(CheckResult(check, found, "" if found else "connection refused"))
        taken = tuple(port for port in self.asked.ports if port in self.taken)
        self.take(self.book.happens(EndpointsChecked(tuple(results), taken)))
        self.settle()

    def says(self, command: Command) -> str:
        return self.asks(lambda request: CommandReceived(request, command))

    def runs(self, container: str, *addresses: str, name: str = "") -> str:
        """Attach a container and return its first address, without the prefix length."""
        names, path = (name or container,), f"/run/netns/{container}"
        answer = self.asks(lambda request: AttachRequested(request, container, "ethwe", path, addresses, True, names))
        return answer.partition("/")[0]

    def services(self) -> tuple[ServiceStatus, ...]:
        return self.book.replica.services.describe()

    def listeners(self) -> tuple[Listener, ...]:
        found = [item for item in self.kernel.observe() if isinstance(item, Services)]
        return found[0].listeners if found else ()

    def endpoints(self) -> list[tuple[str, int]]:
        records = self.book.replica.facts.of(ME, EndpointRecord)
        return [(record.service, record.port) for _, record in records]

    def names(self, container: str) -> list[str]:
        records = self.book.replica.facts.of(ME, NameRecord)
        return [record.name for _, record in records if record.container == container]

    def edge(self) -> NatRules | None:
        return next((item for item in self.kernel.observe() if isinstance(item, NatRules)), None)


def export(name: str, port: str, *targets: str, hosts: tuple[str, ...] = (), check: str = "") -> ServiceSet:
    return ServiceSet(name, "export", port, hosts, targets, check)


def test_exported_port_forwards_to_healthy_containers_with_the_service_name() -> None:
    bench = Bench()
    web = bench.runs("c1", name="web")
    bench.well[f"{web}:80"] = (web,)
    assert bench.says(export("web", "80")) == ""
    assert bench.asked == CheckEndpoints((Check(web, 80, "tcp"),), (("tcp", 80),))
    assert bench.listeners() == (Listener("tcp", "", 80, ((web, 80),)),)
    other = bench.runs("c2", name="web")
    assert bench.listeners() == (Listener("tcp", "", 80, ((web, 80),)),), "it does not answer"
    bench.well[f"{other}:80"] = (other,)
    bench.look()
    assert bench.listeners() == (Listener("tcp", "", 80, ((web, 80), (other, 80))),)
    assert bench.names(EXPORTED) == ["web.weave.local.", "web.weave.local."]
    assert [body.service for _, body in bench.book.replica.facts.of(ME, PortRecord)] == ["_web._tcp"]
    bench.well.clear()
    bench.look()
    assert (bench.listeners(), bench.endpoints(), bench.names(EXPORTED)) == ((), [], [])


def test_exporting_host_gets_a_bridge_address_without_being_exposed() -> None:
    bench = Bench()
    bench.says(export("web", "80"))
    assert bench.edge() == NatRules("weave", (), (), (), ("10.32.0.0/24",))
    assert [item.cidr for item in bench.kernel.observe() if isinstance(item, BridgeAddress)] == ["10.32.0.1/24"]
    bench.says(ServiceRemove("web"))
    assert bench.edge() is None


def test_exited_container_is_removed_from_the_service_endpoints() -> None:
    bench = Bench()
    web = bench.runs("c1", name="web")
    bench.well[f"{web}:80"] = (web,)
    bench.says(export("web", "80"))
    bench.take(bench.book.happens(ContainerGone("c1")))
    bench.settle()
    assert (bench.listeners(), bench.endpoints(), bench.names(EXPORTED)) == ((), [], [])


def test_a_service_does_not_follow_an_address_to_another_container() -> None:
    bench = Bench()
    bench.runs("c1", "10.2.1.9/24")
    bench.well["10.2.1.9:80"] = ("10.2.1.9",)
    bench.says(export("web", "80", "c1"))
    assert bench.listeners() == (Listener("tcp", "", 80, (("10.2.1.9", 80),)),)
    bench.runs("c2", "10.2.1.9/24")
    bench.look()
    assert (bench.listeners(), bench.endpoints()) == ((), [])


def test_targets_can_be_dns_names_containers_or_addresses_with_their_own_ports() -> None:
    bench = Bench()
    one, two, three = bench.runs("c1", name="app"), bench.runs("c2"), bench.runs("c3")
    for place in (f"{one}:8080", f"{two}:80", f"{three}:9000"):
        bench.well[place] = (place.partition(":")[0],)
    bench.says(export("web", "80", "app:8080", "c2", f"{three}:9000"))
    assert bench.listeners() == (Listener("tcp", "", 80, ((one, 8080), (two, 80), (three, 9000))),)


def test_import_listens_on_the_bridge_address_and_forwards_to_external_targets() -> None:
    bench = Bench()
    bench.well["db.example.com:5432"] = ("192.0.2.7", "192.0.2.8")
    assert bench.says(ServiceSet("db", "import", "", (), ("db.example.com:5432",))) == ""
    places = (("192.0.2.7", 5432), ("192.0.2.8", 5432))
    assert bench.listeners() == (Listener("tcp", "10.32.0.1", 5432, places),)
    assert bench.names(IMPORTED) == ["db.weave.local."]
    bench.well.clear()
    bench.look()
    assert (bench.listeners(), bench.names(IMPORTED)) == ((), [])


def test_an_import_cannot_have_the_name_of_a_container() -> None:
    bench = Bench()
    bench.runs("ab" * 32, name="db")
    command = ServiceSet("db", "import", "", (), ("192.0.2.7:5432",))
    said = bench.says(command)
    assert "db already resolves to container abababababab on " in said
    assert "choose another name" in said
    assert bench.services() == ()


def test_dns_name_that_shadows_an_imported_service_causes_a_warning() -> None:
    bench = Bench()
    bench.says(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    said = bench.says(NameAdd("", "db.weave.local", ("10.32.0.9",)))
    assert "instead of the service db" in said
    (service,) = bench.services()
    assert "db resolves to an address registered with 'weave dns-add' on " in service.problem
    said = bench.says(ServiceSet("db", "import", "", (), ("192.0.2.8:5432",)))
    assert said.startswith("db resolves to"), "it stays, and can be changed"


@pytest.mark.parametrize(
    ("target", "is_told"),
    [("web", False), ("c1", False), ("10.32.0.1", False), ("web.weave.local", False), ("c2", True)],
)
def test_export_warns_if_its_name_resolves_to_a_container_that_is_not_a_target(target: str, is_told: bool) -> None:
    bench = Bench()
    assert bench.runs("c1", name="web") == "10.32.0.1"
    bench.runs("c2")
    said = bench.says(export("web", "80", f"{target}:80"))
    assert ("web resolves to container c1 on " in said) == is_told
    assert bool(said) == is_told


def test_unhealthy_endpoint_is_reported_with_the_reason() -> None:
    bench = Bench()
    web = bench.runs("web")
    bench.says(export("web", "80"))
    bench.says(ServiceSet("db", "import", "5432", (), ("192.0.2.7:5432", "192.0.2.8:5432")))
    imported, exported = bench.services()
    refused = "connection refused"
    assert [(address_text(one.address), one.problem) for one in exported.endpoints] == [(web, refused)]
    assert [one.problem for one in imported.endpoints] == [f"192.0.2.7:5432: {refused}; 192.0.2.8:5432: {refused}"]
    assert "no healthy endpoint for web:80" in exported.problem
    assert exported.answering == 0


def test_export_can_forward_to_an_imported_service() -> None:
    bench = Bench()
    bench.well = {"192.0.2.7:5432": ("192.0.2.7",), "10.32.0.1:5432": ("10.32.0.1",)}
    bench.says(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    bench.says(export("gate", "15432", "db:5432"))
    assert Listener("tcp", "", 15432, (("10.32.0.1", 5432),)) in bench.listeners()


def test_rebound_service_forwards_to_its_old_target_until_the_new_one_is_healthy() -> None:
    bench = Bench()
    old, new = bench.runs("old"), bench.runs("new")
    bench.well = {f"{old}:80": (old,)}
    bench.says(export("web", "80", "old"))
    assert bench.says(ServiceBind("web", ("new",))) == ""
    assert bench.listeners() == (Listener("tcp", "", 80, ((old, 80),)),)
    bench.well[f"{new}:80"] = (new,)
    bench.look()
    assert bench.listeners() == (Listener("tcp", "", 80, ((new, 80),)),)
    bench.well = {f"{old}:80": (old,)}
    bench.look()
    assert bench.listeners() == (), "it has been settled where it leads"


def test_service_yields_a_privileged_port_to_a_listening_host_process() -> None:
    bench = Bench()
    web = bench.runs("web")
    bench.well[f"{web}:22"] = (web,)
    bench.taken = (("tcp", 22),)
    bench.says(export("web", "22"))
    assert bench.listeners() == ()
    (service,) = bench.book.replica.services.describe()
    assert "another process on this host is listening on port 22/tcp" in service.problem
    bench.taken = ()
    bench.look()
    assert len(bench.listeners()) == 1
    bench.taken = (("tcp", 22),)
    bench.look()
    assert bench.listeners() == (), "it is back, and so is who wants to come in"


def test_a_service_keeps_an_unprivileged_port_once_it_has_it() -> None:
    bench = Bench()
    web = bench.runs("web")
    bench.well[f"{web}:8080"] = (web,)
    bench.says(export("web", "8080"))
    bench.taken = (("tcp", 8080),)
    bench.look()
    assert len(bench.listeners()) == 1, "who comes later has to take another one"


def test_service_does_not_listen_until_its_port_is_confirmed_free() -> None:
    bench = Bench()
    web = bench.runs("web")
    bench.well[f"{web}:80"] = (web,)
    bench.says(export("web", "80"))
    bench.is_slow, bench.taken = True, (("tcp", 22),)
    bench.says(export("shell", "22", "web:80"))
    assert [item.port for item in bench.listeners()] == [80], "nobody has said yet that the port is free"
    bench.look()
    assert [item.port for item in bench.listeners()] == [80]


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (export("a.b", "80"), "not a valid service name"),
        (export("web", "0"), "not a valid port"),
        (export("web", "80/sctp"), "not a valid port"),
        (export("web", "80", "a b"), "not a valid service target"),
        (export("web", "80", hosts=("nowhere",)), "no host is named 'nowhere'"),
        (export("web", "80/udp", check="tcp"), "cannot use a TCP health check"),
        (export("web", "80", check="../x"), "is not a valid check"),
        (ServiceSet("db", "import", "", (), ()), "needs 1 to 24 targets"),
        (ServiceSet("db", "import", "", (), ("db.example.com",)), "not a valid service target"),
        (ServiceBind("web", ("x",)), "there is no service 'web'"),
        (ServiceRemove("web"), "there is no service 'web'"),
    ],
)
def test_invalid_commands_are_refused_with_the_reason(command: Command, why: str) -> None:
    bench = Bench()
    answer = bench.says(command)
    assert answer.startswith("no: ")
    assert why in answer


def test_two_services_cannot_have_the_same_port_on_one_host() -> None:
    bench = Bench()
    assert bench.says(export("web", "80")) == ""
    assert "is already used by service web" in bench.says(export("other", "80", hosts=("all",)))
    assert bench.says(export("other", "80/udp")) == ""


def test_service_that_would_create_a_forwarding_loop_is_rejected() -> None:
    here = LinkRecord("192.0.2.1:6783", True, True, "fastdp")
    bench = Bench(said(LOW, put(link_key(ME), here)))
    assert bench.says(export("gate", "15432", "db:5432")) == ""
    loop = ServiceSet("db", "import", "5432", (), ("192.0.2.1:15432",))
    assert "db would forward to itself (db -> gate -> db)" in bench.says(loop)
    assert bench.says(ServiceSet("db", "import", "5432", (), ("192.0.2.7:15432",))) == ""


def test_the_highest_revision_wins_whichever_host_writes_it() -> None:
    theirs = ServiceRecord("web", 5, "export", "tcp", 8080, (), ("app:80",), (), "tcp", 0)
    bench = Bench(said(LOW, put(service_key("web"), theirs)))
    assert [service.port for service in bench.services()] == [8080]
    assert bench.says(export("web", "80")) == ""
    assert [service.port for service in bench.services()] == [80]
    newer = replace(theirs, revision=7, port=9090)
    stream = (
        Stream.empty(Origin(LOW, 1)).append([put(service_key("web"), theirs)]).append([put(service_key("web"), newer)])
    )
    bench.book.session(1, LOW)
    bench.take(bench.book.hears(1, Deltas((stream.delta(1),))))
    assert [service.port for service in bench.services()] == [9090]
    assert bench.book.replica.facts.of(ME, ServiceRecord) == ()


def test_removed_service_is_not_resurrected_by_a_stale_peer() -> None:
    bench = Bench()
    bench.says(export("web", "80"))
    bench.says(ServiceRemove("web"))
    bench.book.session(1, LOW)
    old = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    bench.take(bench.book.hears(1, Deltas((said(LOW, put(service_key("web"), old)),))))
    assert bench.services() == ()


def test_unreachable_endpoints_are_used_only_as_a_last_resort() -> None:
    here, there = address_of("10.32.0.7"), address_of("10.32.0.8")
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    facts = [put(service_key("web"), service)]
    facts += [put(endpoint_key("web", "web:80", there, 80), EndpointRecord("web", "web:80", there, 24, 80, 0))]
    bench = Bench(said(LOW, *facts))
    assert bench.listeners() == (Listener("tcp", "", 80, (("10.32.0.8", 80),)),), "that it is cut off may be wrong"
    web = bench.runs("web", "10.32.0.7/24")
    assert web == address_text(here)
    bench.well[f"{web}:80"] = (web,)
    bench.look()
    assert bench.listeners() == (Listener("tcp", "", 80, ((web, 80),)),)


def said(peer: PeerName, *changes: Change) -> Delta:
    return Stream.empty(Origin(peer, 1)).append(list(changes)).delta(0)


def test_a_restarted_agent_keeps_its_listeners_until_checks_have_run() -> None:
    bench = Bench()
    web = bench.runs("web")
    bench.well = {f"{web}:80": (web,), "192.0.2.7:5432": ("192.0.2.7",)}
    bench.says(export("web", "80"))
    bench.says(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    before = bench.listeners()
    assert len(before) == 2
    stream = bench.book.replica.store.stream(bench.book.replica.facts.me)
    assert stream is not None
    touched: list[Op] = []

    def note(op: Op) -> OpResult | None:
        touched.append(op)
        return None

    bench.kernel.fail = note
    again = Bench(stream.delta(0), kernel=bench.kernel, is_slow=True)
    assert again.asked.checks
    assert again.listeners() == before
    assert [op for op in touched if isinstance(op.object, Services)] == []


def test_host_selects_a_stable_bounded_subset_of_many_endpoints() -> None:
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    places = [Address(address_of("10.32.0.100") + number) for number in range(40)]
    facts = [put(service_key("web"), service)]
    facts += [
        put(endpoint_key("web", "web:80", at, 80), EndpointRecord("web", "web:80", at, 24, 80, 0)) for at in places
    ]
    (listener,) = Bench(said(LOW, *facts)).listeners()
    assert len(listener.targets) == TARGETS_MAX
    assert [address for address, _ in listener.targets] != [address_text(place) for place in places[:TARGETS_MAX]]
    assert Bench(said(LOW, *facts)).listeners() == (listener,)


def test_endpoint_limit_applies_separately_to_each_address_family() -> None:
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    places = [address_of("10.32.0.7"), *(Address(address_of("fd00::100") + number) for number in range(100))]
    facts = [
        put(endpoint_key("web", "web:80", at, 80), EndpointRecord("web", "web:80", at, 24, 80, 0)) for at in places
    ]
    (listener,) = Bench(said(LOW, put(service_key("web"), service), *facts)).listeners()
    assert ("10.32.0.7", 80) in listener.targets
    assert len(listener.targets) == 1 + TARGETS_MAX


def test_host_gets_a_bridge_address_in_every_subnet_that_has_endpoints() -> None:
    host = BusyHost(config(datapath=True, universe=universe_of("10.32.0.0/12")))
    places = [address_of(f"10.33.{subnet}.7") for subnet in range(70)]
    said = [
        change
        for port, address in enumerate(places, 1_000)
        for change in (
            put(
                service_key(f"s{port}"),
                ServiceRecord(f"s{port}", 1, "export", "tcp", port, (), ("x:80",), (), "tcp", 1),
            ),
            put(endpoint_key(f"s{port}", "x:80", address, 80), EndpointRecord(f"s{port}", "x:80", address, 24, 80, 1)),
        )
    ]
    host.hears(Origin(LOW, 1), said)
    subnets = {str(cidr_of(item.cidr).subnet) for item in host.kernel.observe() if isinstance(item, BridgeAddress)}
    assert {f"10.33.{subnet}.0/24" for subnet in range(70)} <= subnets


@pytest.mark.parametrize("place", ["127.0.0.1", "0.0.0.1", "224.0.0.1", "fe80::1", "ff02::1"])
def test_loopback_multicast_and_link_local_endpoints_are_ignored(place: str) -> None:
    host = BusyHost()
    address = address_of(place)
    host.hears(
        Origin(LOW, 1),
        [put(endpoint_key("api", "api:80", address, 80), EndpointRecord("api", "api:80", address, 8, 80, 1))],
    )
    (services,) = [item for item in host.kernel.observe() if isinstance(item, Services)]
    assert [item.port for item in services.listeners] == [80], "only what its own container answers for"


def test_service_beyond_the_health_check_endpoint_limit_reports_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("core.services.local_endpoints.ENDPOINTS_MAX", 1)
    bench = Bench()
    for name in ("one", "two"):
        address = bench.runs(name)
        bench.well[f"{address}:80"] = (address,)
    bench.says(export("one", "80"))
    bench.says(export("two", "81"))
    assert [service.problem.partition(":")[0] for service in bench.services()] == [
        "",
        "this host has more endpoints than it can health-check (limit 1024)",
    ]
