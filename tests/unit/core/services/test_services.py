"""Tests services (forwarded ports) on one host: commands, endpoint health checks, and the desired kernel state."""

import pytest

from core.dns.records import EXPORTED, IMPORTED
from core.effects import CheckEndpoints, SetTimer
from core.events import (
    CommandReceived,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
)
from core.facts.keys import endpoint_key, service_key
from core.facts.types import EndpointRecord, PortRecord, ServiceRecord, put
from core.ipam.address_range import universe_of
from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import Op, OpResult
from core.services.health_checks import Check
from core.services.services import FORMER_MS, TIMER, _next_request
from core.types import RequestId, address_of, cidr_of
from crdt.fact import Origin
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.playbook import LOW, ME, config, of
from tests.unit.core.services.service_host import Host, export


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
    assert host.nat_rules() == NatRules("weave", (), (), (), ("10.32.0.0/24",), unexposed=("0.0.0.0/0", "::/0"))
    assert [item.cidr for item in host.kernel.observe() if isinstance(item, BridgeAddress)] == ["10.32.0.1/24"]
    host.run_command(ServiceRemove("web"))
    assert host.nat_rules() is None


@pytest.mark.parametrize("has_ring", [False, True])
def test_bridge_address_is_released_if_the_service_is_removed_before_the_kernel_has_it(has_ring: bool) -> None:
    host = Host()
    if has_ring:
        host.attach("c1")
    commands = (export("web", "80"), ServiceRemove("web"))
    events = (CommandReceived(RequestId(number), command) for number, command in enumerate(commands, 1))
    host.process([effect for event in events for effect in host.book.happens(event)])
    host.settle()
    host.process(host.book.fire_timer(TIMER))
    host.settle()
    assert not [item for item in host.kernel.observe() if isinstance(item, BridgeAddress | NatRules)]


def test_release_of_the_bridge_address_is_retried_while_the_kernel_is_still_adding_it() -> None:
    host = Host()
    host.attach("c1")
    held = host.book.happens(CommandReceived(RequestId(8), export("web", "80")))
    held += host.book.happens(CommandReceived(RequestId(9), ServiceRemove("web")))
    assert TIMER in [timer.name for timer in of(host.book.fire_timer(TIMER), SetTimer)]
    host.process(held)
    host.settle()
    host.process(host.book.fire_timer(TIMER))
    host.settle()
    assert host.nat_rules() is None
    assert TIMER not in [timer.name for timer in of(host.book.fire_timer(TIMER), SetTimer)]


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


def test_rebound_service_sets_a_timer_to_drop_its_old_target() -> None:
    host = Host()
    old = host.attach("old")
    host.healthy = {f"{old}:80": (old,)}
    host.run_command(export("web", "80", "old"))
    host.process(host.book.fire_timer(TIMER))
    due_ms = host.book.now_ms + FORMER_MS
    effects = host.book.happens(CommandReceived(RequestId(9), ServiceBind("web", ("absent",))))
    assert SetTimer(TIMER, due_ms) in effects
    host.process(effects)
    assert host.listeners() == (Listener("tcp", "", 80, ((old, 80),)),)
    host.book.advance(FORMER_MS)
    host.process(host.book.fire_timer(TIMER))
    host.settle()
    assert host.listeners() == ()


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


def test_request_that_has_timed_out_does_not_slow_down_later_ones() -> None:
    host = BusyHost(config(datapath=True, universe=universe_of("10.32.0.0/12")))
    # The timer counts the request for the first address as a retry, although that address is there by now.
    host.process(host.book.fire_timer(TIMER))
    service = ServiceRecord("site", 1, "export", "tcp", 8080, (), ("x:80",), (), "tcp", 1)
    endpoints = [
        put(endpoint_key("site", "x:80", address, 80), EndpointRecord("site", "x:80", address, 24, 80, 1))
        for address in map(address_of, ("10.33.1.7", "10.33.2.7"))
    ]
    host.hears(Origin(LOW, 1), [put(service_key("site"), service), *endpoints])
    subnets = {str(cidr_of(item.cidr).subnet) for item in host.kernel.observe() if isinstance(item, BridgeAddress)}
    assert {"10.33.1.0/24", "10.33.2.0/24"} <= subnets


def test_no_full_subnet_is_in_every_request_for_an_address() -> None:
    requests = [_next_request(["default", "a", "b"], ("default",), retries) for retries in range(4)]
    assert requests == [["default"], ["a"], ["default"], ["b"]]
