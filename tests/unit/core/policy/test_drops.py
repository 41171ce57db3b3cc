"""Tests the report of packets that network policy has dropped."""

from dataclasses import replace

from core.events import (
    PolicyDropsExplain,
)
from core.kernel.policy_objects import (
    NO_SET,
    DropReason,
    PolicyDrop,
)
from tests.unit.core.policy.policy_host import TCP, WEB_FROM_API, PolicyHost


def test_dropped_packets_are_reported_with_container_and_policy_names():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=other")
    host.apply_policies(WEB_FROM_API)
    port = host.port("c2")
    host.book.wall_ms += 3_000
    drop = PolicyDrop(port.into, True, "10.32.0.77", port.addresses[0], TCP, 80, 3, 2_500)
    assert host.run_command(PolicyDropsExplain((drop, replace(drop, set_id=7, source="192.0.2.1", age_ms=0)))) == (
        "0 s ago: 192.0.2.1 to default/c2 on 80/tcp, 3 packets: denied by a policy that has since changed\n2 s ago: "
        "default/far to default/c2 on 80/tcp, 3 packets: ingress not allowed by default/web-from-api\n"
    )


def test_drop_names_an_exposed_host():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("weave:expose", "10.32.0.77")
    host.apply_policies(WEB_FROM_API)
    port = host.port("c2")
    host.book.wall_ms += 3_000
    drop = PolicyDrop(port.into, True, "10.32.0.77", port.addresses[0], TCP, 80, 3, 0)
    assert host.run_command(PolicyDropsExplain((drop,))).startswith("0 s ago: host 02:00:00:00:00:01 to default/c2 ")


def test_drop_does_not_blame_a_container_that_got_the_address_later():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    port = host.port("c2")
    host.book.wall_ms += 3_000
    drop = PolicyDrop(port.into, True, "192.0.2.1", port.addresses[0], TCP, 80, 3, 60_000)
    assert f"192.0.2.1 to {port.addresses[0]} on 80/tcp" in host.run_command(PolicyDropsExplain((drop,)))


def test_drop_of_a_forwarded_packet_names_the_container_and_the_exemption():
    host = PolicyHost()
    host.attach_with_labels("vpn")
    host.apply_policies(WEB_FROM_API)
    (address,) = host.port("vpn").addresses
    drop = PolicyDrop(NO_SET, False, "192.0.2.1", "192.0.2.2", 0, 0, 1, 0, DropReason.FOREIGN_ADDRESS, address)
    text = host.run_command(PolicyDropsExplain((drop,)))
    assert text.startswith("0 s ago: 192.0.2.1 to 192.0.2.2, 1 packet: sent by default/vpn, which does not have")
    assert "weavenet/allow-forwarding=true" in text
