"""The rule for a shared network, and its index, agree with subnet isolation for subnets of any length."""

from ipaddress import IPv4Interface
from itertools import permutations

from hypothesis import given
from hypothesis import strategies as st

from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, put
from core.types import Instant
from core.views.paths.known_containers import Neighbourhood
from core.views.paths.paths import Paths
from tests.unit.core.policy.policy_host import OTHER, PolicyHost

interfaces = st.builds(lambda host, prefix: f"10.40.1.{host}/{prefix}", st.integers(1, 30), st.integers(27, 30))


def paths_among(containers: list[list[str]]) -> Paths:
    host = PolicyHost()
    for number, cidrs in enumerate(containers):
        record = AttachmentRecord("02:00:00:00:00:aa", tuple(cidrs), "/run/netns/x", False, "attach", 0)
        host.hears(OTHER, [put(attachment_key(str(number), "ethwe"), record)])
    return Paths(host.book.replica.snapshot(Instant(0, 0)))


def isolation_accepts(one: str, other: str) -> bool:
    first, second = IPv4Interface(one), IPv4Interface(other)
    return first.ip in second.network and second.ip in first.network


@given(st.lists(st.lists(interfaces, min_size=1, max_size=2), min_size=2, max_size=4))
def test_containers_share_a_network_if_each_is_in_the_subnet_of_the_other(containers: list[list[str]]) -> None:
    paths = paths_among(containers)
    generated = [container for container in paths.containers if container.peer == OTHER.peer]
    assert len(generated) == len(containers)
    for source, target in permutations(generated, 2):
        ours, theirs = containers[int(source.name)], containers[int(target.name)]
        is_shared = any(isolation_accepts(one, other) for one in ours for other in theirs)
        assert bool(paths.between(source, target)) == is_shared
        assert (paths.judge([paths.path(source, target)]).obstacle is None) == is_shared
        assert Neighbourhood([source]).excludes(target) != is_shared
