"""Tests which sources a host confines to its services."""

import pytest

from core.attach.exposure import HOST_NETNS
from core.attach.unexposed_subnets import refused_subnets
from core.events import AttachRequested, DetachRequested
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, put
from core.kernel.nat_objects import NatRules
from core.kernel.plan import EXPOSED
from tests.unit.core.attach.exposing_host import Host
from tests.unit.core.policy.policy_host import OTHER, PolicyHost

DEFAULT, NAMED = "10.32.0.0/12", "10.61.220.0/22"


def test_host_with_an_address_only_for_services_refuses_everybody_until_it_is_exposed() -> None:
    host = Host()
    host.expose(is_closed=True)
    assert host.nat_rules().unexposed == ("0.0.0.0/0", "::/0")
    host.expose()
    assert host.nat_rules().unexposed == ()


def test_exposed_host_refuses_another_subnet_while_it_is_in_use() -> None:
    host, cidrs = Host(), ("10.49.0.2/24",)
    host.expose()
    host.send_request(lambda request: AttachRequested(request, "db", "ethwe", "/run/netns/db", cidrs, False))
    assert host.nat_rules().unexposed == ("10.49.0.0/24",)
    host.send_request(lambda request: DetachRequested(request, "db", "ethwe", cidrs))
    assert host.nat_rules().unexposed == ()


@pytest.mark.parametrize(
    ("exposed", "in_use", "refused"),
    [
        ("10.9.0.0/16", "10.9.2.0/24", ""),
        ("10.9.2.0/24", "10.9.0.0/22", "10.9.0.0/23 10.9.3.0/24"),
        ("10.9.2.0/24", "10.8.0.0/16 10.8.0.0/24 10.8.255.0/24 10.9.2.0/24", "10.8.0.0/16"),
        ("10.9.2.0/24 fd00:1::/64", "fd00::/64 fd00:1::/64 ::/96", "::/96 fd00::/64"),
    ],
)
def test_refused_subnets_are_disjoint_and_spare_every_exposed_address(exposed: str, in_use: str, refused: str) -> None:
    uses = [(subnet, False) for subnet in in_use.split()]
    assert refused_subnets(uses, exposed.split(), (), is_in_default_subnet=True) == ((), tuple(refused.split()))


def test_host_outside_the_default_subnet_also_refuses_its_link_local_addresses() -> None:
    uses = [(DEFAULT, False), (NAMED, True)]
    assert refused_subnets(uses, ["10.2.0.0/24"], (), is_in_default_subnet=False) == ((NAMED,), (DEFAULT, "fe80::/10"))


def test_subnet_of_another_host_becomes_guarded_as_soon_as_a_named_network_uses_it() -> None:
    host = PolicyHost()
    host.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (), False))
    for network, guarded, unexposed in (("", (), (NAMED,)), ("shop", (NAMED,), ())):
        record = AttachmentRecord("02:00:00:00:00:aa", ("10.61.220.16/22",), "", False, "attach", 0, network)
        host.hears(OTHER, [put(attachment_key("db", "ethwe"), record)])
        rules = next(item for item in host.kernel.observe() if isinstance(item, NatRules))
        assert (rules.guarded, rules.unexposed) == (guarded, unexposed)
