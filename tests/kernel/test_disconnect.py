"""Tests what the removal of the package takes from the kernel, and what it leaves."""

from core.kernel.objects import EspPolicy, OverlayFirewall
from core.kernel.policy_objects import EgressFirewall, GuardedPorts
from datapath.disconnect import disconnect_host
from tests.kernel.datapath_world import PORT, Host, devices
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
GUARDED = EgressFirewall((), (), (), guarded=(GuardedPorts("::", 6, 5432, 80, 1, (), admits_host=True),))


def test_ipsec_goes_with_the_tunnel_and_policies_stay() -> None:
    host = Host(1)
    try:
        host.create(*devices(1), OverlayFirewall(PORT), EspPolicy("198.18.1.2", PORT, 0), GUARDED)
        assert host.sh("ip", "xfrm", "policy").stdout
        host.run(lambda: disconnect_host("weave", PORT))
        assert host.sh("ip", "xfrm", "policy").stdout == ""
        assert GUARDED in host.observe()
    finally:
        host.remove()
