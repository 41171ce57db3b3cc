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


class Host(Driven):
    """A host whose health check results the test controls."""

    def __init__(self, *streams: Delta, kernel: FakeKernel | None = None, is_slow: bool = False) -> None:
        self.check_request = CheckEndpoints((), ())
        self.healthy: dict[str, tuple[str, ...]] = {}
        self.ports_in_use: tuple[tuple[str, int], ...] = ()
        self.is_slow = is_slow
        super().__init__(config(datapath=True), streams, kernel)

    def run_effect(self, effect: Effect) -> None:
        super().run_effect(effect)
        if isinstance(effect, CheckEndpoints):
            self.check_request = effect
            if not self.is_slow:
                self.run_checks()

    def run_checks(self) -> None:
        """Run all checks."""
        results = []
        for check in self.check_request.checks:
            addresses = self.healthy.get(f"{check.host}:{check.port}", ())
            results.append(CheckResult(check, addresses, "" if addresses else "connection refused"))
        ports_in_use = tuple(port for port in self.check_request.ports if port in self.ports_in_use)
        self.process(self.book.happens(EndpointsChecked(tuple(results), ports_in_use)))
        self.settle()

    def run_command(self, command: Command) -> str:
        return self.send_request(lambda request: CommandReceived(request, command))

    def attach(self, container: str, *addresses: str, name: str = "") -> str:
        """Attach a container and return its first address, without the prefix length."""
        names, path = (name or container,), f"/run/netns/{container}"
        response = self.send_request(
            lambda request: AttachRequested(request, container, "ethwe", path, addresses, True, names)
        )
        return response.partition("/")[0]

    def services(self) -> tuple[ServiceStatus, ...]:
        return self.book.replica.services.describe()

    def listeners(self) -> tuple[Listener, ...]:
        objects = [item for item in self.kernel.observe() if isinstance(item, Services)]
        return objects[0].listeners if objects else ()

    def endpoints(self) -> list[tuple[str, int]]:
        records = self.book.replica.facts.of(ME, EndpointRecord)
        return [(record.service, record.port) for _, record in records]

    def names(self, container: str) -> list[str]:
        records = self.book.replica.facts.of(ME, NameRecord)
        return [record.name for _, record in records if record.container == container]

    def nat_rules(self) -> NatRules | None:
        return next((item for item in self.kernel.observe() if isinstance(item, NatRules)), None)


def export(name: str, port: str, *targets: str, hosts: tuple[str, ...] = (), check: str = "") -> ServiceSet:
    return ServiceSet(name, "export", port, hosts, targets, check)


def test_exported_port_forwards_to_healthy_containers_with_the_service_name() -> None:
    host = Host()
    web = host.attach("c1", name="web")
    host.healthy[f"{web}:80"] = (web,)
    assert host.run_command(export("web", "80")) == ""
    assert host.check_request == CheckEndpoints((Check(web, 80, "tcp"),), (("tcp", 80),))
    assert host.listeners() == (Listener("tcp", "", 80, ((web, 80),)),)
    other = host.attach("c2", name="web")
    assert host.listeners() == (Listener("tcp", "", 80, ((web, 80),)),), "the second container is unhealthy"
    host.healthy[f"{other}:80"] = (other,)
    host.run_checks()
    assert host.listeners() == (Listener("tcp", "", 80, ((web, 80), (other, 80))),)
    assert host.names(EXPORTED) == ["web.weave.local.", "web.weave.local."]
    assert [body.service for _, body in host.book.replica.facts.of(ME, PortRecord)] == ["_web._tcp"]
    host.healthy.clear()
    host.run_checks()
    assert (host.listeners(), host.endpoints(), host.names(EXPORTED)) == ((), [], [])


def test_exporting_host_gets_a_bridge_address_without_being_exposed() -> None:
    host = Host()
    host.run_command(export("web", "80"))
    assert host.nat_rules() == NatRules("weave", (), (), (), ("10.32.0.0/24",))
    assert [item.cidr for item in host.kernel.observe() if isinstance(item, BridgeAddress)] == ["10.32.0.1/24"]
    host.run_command(ServiceRemove("web"))
    assert host.nat_rules() is None


def test_exited_container_is_removed_from_the_service_endpoints() -> None:
    host = Host()
    web = host.attach("c1", name="web")
    host.healthy[f"{web}:80"] = (web,)
    host.run_command(export("web", "80"))
    host.process(host.book.happens(ContainerGone("c1")))
    host.settle()
    assert (host.listeners(), host.endpoints(), host.names(EXPORTED)) == ((), [], [])


def test_a_service_does_not_follow_an_address_to_another_container() -> None:
    host = Host()
    host.attach("c1", "10.2.1.9/24")
    host.healthy["10.2.1.9:80"] = ("10.2.1.9",)
    host.run_command(export("web", "80", "c1"))
    assert host.listeners() == (Listener("tcp", "", 80, (("10.2.1.9", 80),)),)
    host.attach("c2", "10.2.1.9/24")
    host.run_checks()
    assert (host.listeners(), host.endpoints()) == ((), [])


def test_targets_can_be_dns_names_containers_or_addresses_with_their_own_ports() -> None:
    host = Host()
    first, second, third = host.attach("c1", name="app"), host.attach("c2"), host.attach("c3")
    for target in (f"{first}:8080", f"{second}:80", f"{third}:9000"):
        host.healthy[target] = (target.partition(":")[0],)
    host.run_command(export("web", "80", "app:8080", "c2", f"{third}:9000"))
    assert host.listeners() == (Listener("tcp", "", 80, ((first, 8080), (second, 80), (third, 9000))),)


def test_import_listens_on_the_bridge_address_and_forwards_to_external_targets() -> None:
    host = Host()
    host.healthy["db.example.com:5432"] = ("192.0.2.7", "192.0.2.8")
    assert host.run_command(ServiceSet("db", "import", "", (), ("db.example.com:5432",))) == ""
    targets = (("192.0.2.7", 5432), ("192.0.2.8", 5432))
    assert host.listeners() == (Listener("tcp", "10.32.0.1", 5432, targets),)
    assert host.names(IMPORTED) == ["db.weave.local."]
    host.healthy.clear()
    host.run_checks()
    assert (host.listeners(), host.names(IMPORTED)) == ((), [])


def test_an_import_cannot_have_the_name_of_a_container() -> None:
    host = Host()
    host.attach("ab" * 32, name="db")
    command = ServiceSet("db", "import", "", (), ("192.0.2.7:5432",))
    response = host.run_command(command)
    assert "db already resolves to container abababababab on " in response
    assert "choose another name" in response
    assert host.services() == ()


def test_dns_name_that_shadows_an_imported_service_causes_a_warning() -> None:
    host = Host()
    host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    response = host.run_command(NameAdd("", "db.weave.local", ("10.32.0.9",)))
    assert "instead of the service db" in response
    (service,) = host.services()
    assert "db resolves to an address registered with 'weave dns-add' on " in service.problem
    response = host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.8:5432",)))
    assert response.startswith("db resolves to"), "the existing service can still be changed"


@pytest.mark.parametrize(
    ("target", "warns"),
    [("web", False), ("c1", False), ("10.32.0.1", False), ("web.weave.local", False), ("c2", True)],
)
def test_export_warns_if_its_name_resolves_to_a_container_that_is_not_a_target(target: str, warns: bool) -> None:
    host = Host()
    assert host.attach("c1", name="web") == "10.32.0.1"
    host.attach("c2")
    response = host.run_command(export("web", "80", f"{target}:80"))
    assert ("web resolves to container c1 on " in response) == warns
    assert bool(response) == warns


def test_unhealthy_endpoint_is_reported_with_the_reason() -> None:
    host = Host()
    web = host.attach("web")
    host.run_command(export("web", "80"))
    host.run_command(ServiceSet("db", "import", "5432", (), ("192.0.2.7:5432", "192.0.2.8:5432")))
    imported, exported = host.services()
    refused = "connection refused"
    assert [(address_text(endpoint.address), endpoint.problem) for endpoint in exported.endpoints] == [(web, refused)]
    assert [endpoint.problem for endpoint in imported.endpoints] == [
        f"192.0.2.7:5432: {refused}; 192.0.2.8:5432: {refused}"
    ]
    assert "no healthy endpoint for web:80" in exported.problem
    assert exported.answering == 0


def test_export_can_forward_to_an_imported_service() -> None:
    host = Host()
    host.healthy = {"192.0.2.7:5432": ("192.0.2.7",), "10.32.0.1:5432": ("10.32.0.1",)}
    host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    host.run_command(export("gate", "15432", "db:5432"))
    assert Listener("tcp", "", 15432, (("10.32.0.1", 5432),)) in host.listeners()


def test_rebound_service_forwards_to_its_old_target_until_the_new_one_is_healthy() -> None:
    host = Host()
    old, new = host.attach("old"), host.attach("new")
    host.healthy = {f"{old}:80": (old,)}
    host.run_command(export("web", "80", "old"))
    assert host.run_command(ServiceBind("web", ("new",))) == ""
    assert host.listeners() == (Listener("tcp", "", 80, ((old, 80),)),)
    host.healthy[f"{new}:80"] = (new,)
    host.run_checks()
    assert host.listeners() == (Listener("tcp", "", 80, ((new, 80),)),)
    host.healthy = {f"{old}:80": (old,)}
    host.run_checks()
    assert host.listeners() == (), "the service does not fall back once it has switched to the new target"


def test_service_yields_a_privileged_port_to_a_listening_host_process() -> None:
    host = Host()
    web = host.attach("web")
    host.healthy[f"{web}:22"] = (web,)
    host.ports_in_use = (("tcp", 22),)
    host.run_command(export("web", "22"))
    assert host.listeners() == ()
    (service,) = host.book.replica.services.describe()
    assert "another process on this host is listening on port 22/tcp" in service.problem
    host.ports_in_use = ()
    host.run_checks()
    assert len(host.listeners()) == 1
    host.ports_in_use = (("tcp", 22),)
    host.run_checks()
    assert host.listeners() == (), "the service yields again when the host process returns"


def test_a_service_keeps_an_unprivileged_port_once_it_has_it() -> None:
    host = Host()
    web = host.attach("web")
    host.healthy[f"{web}:8080"] = (web,)
    host.run_command(export("web", "8080"))
    host.ports_in_use = (("tcp", 8080),)
    host.run_checks()
    assert len(host.listeners()) == 1, "a process that binds later has to use another port"


def test_service_does_not_listen_until_its_port_is_confirmed_free() -> None:
    host = Host()
    web = host.attach("web")
    host.healthy[f"{web}:80"] = (web,)
    host.run_command(export("web", "80"))
    host.is_slow, host.ports_in_use = True, (("tcp", 22),)
    host.run_command(export("shell", "22", "web:80"))
    assert [item.port for item in host.listeners()] == [80], "the port has not been confirmed free yet"
    host.run_checks()
    assert [item.port for item in host.listeners()] == [80]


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
    host = Host()
    response = host.run_command(command)
    assert response.startswith("no: ")
    assert why in response


def test_two_services_cannot_have_the_same_port_on_one_host() -> None:
    host = Host()
    assert host.run_command(export("web", "80")) == ""
    assert "is already used by service web" in host.run_command(export("other", "80", hosts=("all",)))
    assert host.run_command(export("other", "80/udp")) == ""


def test_service_that_would_create_a_forwarding_loop_is_rejected() -> None:
    link = LinkRecord("192.0.2.1:6783", True, True, "fastdp")
    host = Host(delta_of(LOW, put(link_key(ME), link)))
    assert host.run_command(export("gate", "15432", "db:5432")) == ""
    loop = ServiceSet("db", "import", "5432", (), ("192.0.2.1:15432",))
    assert "db would forward to itself (db -> gate -> db)" in host.run_command(loop)
    assert host.run_command(ServiceSet("db", "import", "5432", (), ("192.0.2.7:15432",))) == ""


def test_the_highest_revision_wins_whichever_host_writes_it() -> None:
    remote_record = ServiceRecord("web", 5, "export", "tcp", 8080, (), ("app:80",), (), "tcp", 0)
    host = Host(delta_of(LOW, put(service_key("web"), remote_record)))
    assert [service.port for service in host.services()] == [8080]
    assert host.run_command(export("web", "80")) == ""
    assert [service.port for service in host.services()] == [80]
    newer = replace(remote_record, revision=7, port=9090)
    stream = (
        Stream.empty(Origin(LOW, 1))
        .append([put(service_key("web"), remote_record)])
        .append([put(service_key("web"), newer)])
    )
    host.book.session(1, LOW)
    host.process(host.book.hears(1, Deltas((stream.delta(1),))))
    assert [service.port for service in host.services()] == [9090]
    assert host.book.replica.facts.of(ME, ServiceRecord) == ()


def test_removed_service_is_not_resurrected_by_a_stale_peer() -> None:
    host = Host()
    host.run_command(export("web", "80"))
    host.run_command(ServiceRemove("web"))
    host.book.session(1, LOW)
    old = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    host.process(host.book.hears(1, Deltas((delta_of(LOW, put(service_key("web"), old)),))))
    assert host.services() == ()


def test_unreachable_endpoints_are_used_only_as_a_last_resort() -> None:
    local, remote = address_of("10.32.0.7"), address_of("10.32.0.8")
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    facts = [put(service_key("web"), service)]
    facts += [put(endpoint_key("web", "web:80", remote, 80), EndpointRecord("web", "web:80", remote, 24, 80, 0))]
    host = Host(delta_of(LOW, *facts))
    assert host.listeners() == (Listener("tcp", "", 80, (("10.32.0.8", 80),)),), (
        "the endpoint's host may only appear to be unreachable"
    )
    web = host.attach("web", "10.32.0.7/24")
    assert web == address_text(local)
    host.healthy[f"{web}:80"] = (web,)
    host.run_checks()
    assert host.listeners() == (Listener("tcp", "", 80, ((web, 80),)),)


def delta_of(peer: PeerName, *changes: Change) -> Delta:
    return Stream.empty(Origin(peer, 1)).append(list(changes)).delta(0)


def test_a_restarted_agent_keeps_its_listeners_until_checks_have_run() -> None:
    host = Host()
    web = host.attach("web")
    host.healthy = {f"{web}:80": (web,), "192.0.2.7:5432": ("192.0.2.7",)}
    host.run_command(export("web", "80"))
    host.run_command(ServiceSet("db", "import", "", (), ("192.0.2.7:5432",)))
    before = host.listeners()
    assert len(before) == 2
    stream = host.book.replica.store.stream(host.book.replica.facts.me)
    assert stream is not None
    touched: list[Op] = []

    def record_op(op: Op) -> OpResult | None:
        touched.append(op)
        return None

    host.kernel.fail = record_op
    restarted = Host(stream.delta(0), kernel=host.kernel, is_slow=True)
    assert restarted.check_request.checks
    assert restarted.listeners() == before
    assert [op for op in touched if isinstance(op.object, Services)] == []


def test_host_selects_a_stable_bounded_subset_of_many_endpoints() -> None:
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    addresses = [Address(address_of("10.32.0.100") + number) for number in range(40)]
    facts = [put(service_key("web"), service)]
    facts += [
        put(endpoint_key("web", "web:80", at, 80), EndpointRecord("web", "web:80", at, 24, 80, 0)) for at in addresses
    ]
    (listener,) = Host(delta_of(LOW, *facts)).listeners()
    assert len(listener.targets) == TARGETS_MAX
    assert [address for address, _ in listener.targets] != [
        address_text(endpoint) for endpoint in addresses[:TARGETS_MAX]
    ]
    assert Host(delta_of(LOW, *facts)).listeners() == (listener,)


def test_endpoint_limit_applies_separately_to_each_address_family() -> None:
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("web:80",), (), "tcp", 0)
    addresses = [address_of("10.32.0.7"), *(Address(address_of("fd00::100") + number) for number in range(100))]
    facts = [
        put(endpoint_key("web", "web:80", at, 80), EndpointRecord("web", "web:80", at, 24, 80, 0)) for at in addresses
    ]
    (listener,) = Host(delta_of(LOW, put(service_key("web"), service), *facts)).listeners()
    assert ("10.32.0.7", 80) in listener.targets
    assert len(listener.targets) == 1 + TARGETS_MAX


def test_host_gets_a_bridge_address_in_every_subnet_that_has_endpoints() -> None:
    host = BusyHost(config(datapath=True, universe=universe_of("10.32.0.0/12")))
    addresses = [address_of(f"10.33.{subnet}.7") for subnet in range(70)]
    changes = [
        change
        for port, address in enumerate(addresses, 1_000)
        for change in (
            put(
                service_key(f"s{port}"),
                ServiceRecord(f"s{port}", 1, "export", "tcp", port, (), ("x:80",), (), "tcp", 1),
            ),
            put(endpoint_key(f"s{port}", "x:80", address, 80), EndpointRecord(f"s{port}", "x:80", address, 24, 80, 1)),
        )
    ]
    host.hears(Origin(LOW, 1), changes)
    subnets = {str(cidr_of(item.cidr).subnet) for item in host.kernel.observe() if isinstance(item, BridgeAddress)}
    assert {f"10.33.{subnet}.0/24" for subnet in range(70)} <= subnets


@pytest.mark.parametrize("text", ["127.0.0.1", "0.0.0.1", "224.0.0.1", "fe80::1", "ff02::1"])
def test_loopback_multicast_and_link_local_endpoints_are_ignored(text: str) -> None:
    host = BusyHost()
    address = address_of(text)
    host.hears(
        Origin(LOW, 1),
        [put(endpoint_key("api", "api:80", address, 80), EndpointRecord("api", "api:80", address, 8, 80, 1))],
    )
    (services,) = [item for item in host.kernel.observe() if isinstance(item, Services)]
    assert [item.port for item in services.listeners] == [80], "only the service with a local endpoint listens"


def test_service_beyond_the_health_check_endpoint_limit_reports_a_problem(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("core.services.local_endpoints.ENDPOINTS_MAX", 1)
    host = Host()
    for name in ("one", "two"):
        address = host.attach(name)
        host.healthy[f"{address}:80"] = (address,)
    host.run_command(export("one", "80"))
    host.run_command(export("two", "81"))
    assert [service.problem.partition(":")[0] for service in host.services()] == [
        "",
        "this host has more endpoints than it can health-check (limit 1024)",
    ]
