"""Tests which endpoints a host checks and publishes."""

import pytest

from core.dns.records import EXPORTED
from core.events import (
    ContainerGone,
    SetNames,
)
from core.kernel.nat_objects import Listener
from tests.unit.core.services.service_host import Host, export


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


def test_service_is_not_kept_alive_by_its_own_name() -> None:
    host = Host()
    web = host.attach("c1", name="web")
    host.healthy[f"{web}:80"] = (web,)
    host.run_command(export("web", "80"))
    assert host.endpoints() == [("web", 80)]
    host.run_command(SetNames("c1", ("retired",)))
    assert (host.listeners(), host.endpoints(), host.names(EXPORTED)) == ((), [], [])
