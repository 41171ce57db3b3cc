"""Tests the firewall for traffic that leaves the overlay network."""

from core.events import (
    ContainerGone,
)
from core.kernel.policy_objects import (
    EgressFirewall,
)
from tests.unit.core.policy.enforcing_host import DENY_EGRESS
from tests.unit.core.policy.policy_host import PolicyHost


def test_egress_firewall_is_installed_and_removed_with_its_container():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(DENY_EGRESS)
    firewalls = [item for item in host.kernel.observe() if isinstance(item, EgressFirewall)]
    address = host.port("c2").addresses[0]
    assert [source for firewall in firewalls for source, _ in firewall.sources] == [address]
    host.process(host.book.happens(ContainerGone("c2", is_removed=True)))
    host.settle()
    assert not [item for item in host.kernel.observe() if isinstance(item, EgressFirewall)]
