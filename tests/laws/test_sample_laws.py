"""The samples stand for all addresses: each machine is on the same side of every block as some sample."""

from ipaddress import ip_address, ip_network

from hypothesis import given
from hypothesis import strategies as st

from core.policy.model import Action, Block, Rule
from core.policy.samples import outside_addresses
from core.types import address_text, subnet_of
from tests.unit.core.playbook import config

CONFIG = config()
NO_MACHINE = [
    ip_network(str(part)) for part in ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3", CONFIG.network_range, *CONFIG.subnets)
]
ALL_IPV4 = [ip_address(f"{first}.{second}.0.1") for first in range(256) for second in (0, 128)]
"""One address of each /9, which is the smallest block below."""
ALL_IPV6 = [ip_address(f"{first:02x}00::1") for first in (*range(0x20, 0x40), 0xFC, 0xFD)]
SMALL_RANGE = ip_network("198.18.0.0/27")
small_blocks = st.sampled_from([part for prefix in range(27, 33) for part in SMALL_RANGE.subnets(new_prefix=prefix)])


def blocks(zero: str, bits: int, prefix_max: int) -> st.SearchStrategy[list]:
    def network(top: int, prefix: int) -> object:
        return ip_network((type(ip_address(zero))(top << bits - 9), prefix), strict=False)

    return st.lists(st.builds(network, st.integers(0, 511), st.integers(0, prefix_max)), min_size=1, max_size=4)


def check(networks: list, every: list, *, is_ipv4: bool) -> None:
    rules = [Rule(Action.ACCEPT, (Block(subnet_of(str(network)), ()),), ()) for network in networks]
    samples = [ip_address(address_text(it)) for it in outside_addresses(CONFIG, rules, (), is_ipv4=is_ipv4)]
    assert not any(sample in part for sample in samples for part in NO_MACHINE)
    machines = [address for address in every if not any(address in part for part in NO_MACHINE)]
    assert sides(samples, networks) >= sides(machines, networks)


def sides(addresses: list, networks: list) -> set[tuple[bool, ...]]:
    return {tuple(address in network for network in networks) for address in addresses}


def small_range_samples(excepts: list, own_subnets: list) -> list:
    """Return the samples for a rule that allows `SMALL_RANGE` with some exceptions."""
    block = Block(subnet_of(str(SMALL_RANGE)), tuple(subnet_of(str(part)) for part in excepts))
    but = [subnet_of(str(part)) for part in own_subnets]
    samples = outside_addresses(CONFIG, [Rule(Action.ACCEPT, (block,), ())], but)
    return [ip_address(address_text(sample)) for sample in samples]


@given(blocks("0.0.0.0", 32, 9))
def test_ipv4_samples_stand_for_all_machines(networks: list) -> None:
    check(networks, ALL_IPV4, is_ipv4=True)


@given(blocks("::", 128, 8))
def test_ipv6_samples_stand_for_all_machines(networks: list) -> None:
    check(networks, ALL_IPV6, is_ipv4=False)


@given(st.lists(small_blocks, max_size=4), st.lists(small_blocks, max_size=3))
def test_samples_stand_for_each_address_outside_a_containers_subnets(excepts: list, own_subnets: list) -> None:
    samples = small_range_samples(excepts, own_subnets)
    machines = [address for address in SMALL_RANGE if not any(address in part for part in own_subnets)]
    networks = [SMALL_RANGE, *excepts]
    assert not any(sample in part for sample in samples for part in own_subnets)
    assert sides(samples, networks) >= sides(machines, networks)


@given(st.lists(small_blocks, max_size=4))
def test_samples_stand_for_the_other_addresses_if_one_is_the_hosts(excepts: list) -> None:
    """The report drops the sample that is the address of a published port's own host."""
    samples, networks = small_range_samples(excepts, []), [SMALL_RANGE, *excepts]
    for host in samples:
        remaining = [sample for sample in samples if sample != host]
        machines = [address for address in SMALL_RANGE if address != host]
        assert sides(remaining, networks) >= sides(machines, networks)
