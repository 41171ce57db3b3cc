"""Tests which attachments keep a new named network out of their subnet."""

import pytest

from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, put
from core.networks.claims import Claims
from core.types import subnet_of
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.playbook import LOW

ONLY_SUBNET = "10.48.0.0/22"
NETNS = "/run/netns/web"
FOUND = "attach, found in the kernel"


@pytest.mark.parametrize(
    ("holder", "netns", "why", "network", "is_free"),
    [
        pytest.param("web", NETNS, "attach", "", False, id="container in a subnet of the user's choice"),
        pytest.param("web", NETNS, FOUND, "", False, id="adopted container"),
        pytest.param("endpoint", "", "attach", "", False, id="endpoint in a subnet of the user's choice"),
        pytest.param("endpoint", "", "attach", "blog", False, id="endpoint of another network"),
        pytest.param("endpoint", "", FOUND, "", True, id="adopted endpoint, whose network is unknown"),
        pytest.param("weave:expose", NETNS, "expose", "", True, id="exposed host"),
    ],
)
def test_new_network_avoids_a_subnet_that_others_use(
    holder: str, netns: str, why: str, network: str, is_free: bool
) -> None:
    context = context_of(network_range=ONLY_SUBNET)
    claims = Claims(context, lambda _cidr: None)
    record = AttachmentRecord("02:00:00:00:00:aa", ("10.48.0.2/22",), netns, False, why, 0, network)
    publish(context, LOW, put(attachment_key(holder, "ethwe"), record))
    assert claims.subnet_for("shop") == (subnet_of(ONLY_SUBNET) if is_free else None)
