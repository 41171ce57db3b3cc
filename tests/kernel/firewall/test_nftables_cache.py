"""Tests the cache of the nftables ruleset: it is reread only after a change, and is never stale."""

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from datapath.firewall import nftables
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
SET = "{ type ipv4_addr; }"


class CachedRuleset:
    """A namespace with an nftables table `ours`, whose content one thread caches."""

    def __init__(self) -> None:
        self.namespace = Namespace()
        self.reads = 0
        self.cache = self.namespace.run(NftablesCache)
        self.nft(f"add table inet ours; add set inet ours s {SET}; add table inet theirs; add set inet theirs s {SET}")

    def nft(self, script: str) -> None:
        result = self.namespace.sh("nft", script)
        assert result.returncode == 0, result.stderr

    def read(self) -> tuple[str, ...]:
        self.reads += 1
        items = nftables.list_table("inet", "ours") or []
        return tuple(sorted(text for item in items if "set" in item for text in item["set"].get("elem", ())))

    def recall(self) -> tuple[str, ...]:
        return self.namespace.run(lambda: self.cache.recall(self.read, "ours", "filter"))


@pytest.fixture
def ruleset() -> Iterator[CachedRuleset]:
    created = CachedRuleset()
    yield created
    created.namespace.run(created.cache.close)
    created.namespace.remove()


def test_cache_is_reread_only_after_its_table_has_changed(ruleset: CachedRuleset) -> None:
    assert ruleset.recall() == ruleset.recall() == ()
    ruleset.nft("add element inet theirs s { 10.0.0.1 }")
    assert ruleset.recall() == ()
    assert ruleset.reads == 1
    ruleset.nft("add element inet ours s { 10.0.0.1 }")
    assert ruleset.recall() == ruleset.recall() == ("10.0.0.1",)
    assert ruleset.reads == 2
    ruleset.nft("flush ruleset")
    assert ruleset.recall() == ()


def test_iptables_forward_chain_invalidates_the_cache_but_docker_rules_do_not(ruleset: CachedRuleset) -> None:
    ruleset.recall()
    for count, rule in enumerate(("-N DOCKER", "-A FORWARD -j DOCKER", "-P FORWARD DROP", "-F FORWARD"), 1):
        assert ruleset.namespace.sh("iptables-nft", *rule.split()).returncode == 0
        ruleset.recall()
        assert ruleset.reads == count, rule
        ruleset.namespace.sh("iptables-nft", "-A", "DOCKER", "-j", "RETURN")
        ruleset.recall()
        assert ruleset.reads == count, "a rule in Docker's chain must not invalidate the cache"


def test_notification_overflow_invalidates_the_cache(ruleset: CachedRuleset) -> None:
    ruleset.recall()
    many = ", ".join(f"10.{number >> 8}.{number & 255}.1" for number in range(20_000))
    ruleset.namespace.run(lambda: nftables.run("-f", "-", script=f"add element inet theirs s {{ {many} }}\n"))
    ruleset.nft("add element inet ours s { 10.0.0.1 }")
    assert ruleset.recall() == ("10.0.0.1",)


def test_own_write_updates_the_cache_unless_there_was_another_change(ruleset: CachedRuleset) -> None:
    def replace(address: str, meanwhile: str = "") -> None:
        ruleset.recall()
        if meanwhile:
            ruleset.nft(meanwhile)
        ruleset.nft(f"flush set inet ours s; add element inet ours s {{ {address} }}")
        ruleset.namespace.run(lambda: ruleset.cache.replaced((address,), "ours", "filter"))

    replace("10.0.0.1")
    assert ruleset.recall() == ("10.0.0.1",)
    assert ruleset.reads == 1
    replace("10.0.0.2", "add table inet third")
    assert ruleset.recall() == ("10.0.0.2",)
    assert ruleset.reads == 2, "a concurrent change must cause a reread"


def test_cache_matches_the_kernel_after_concurrent_changes(ruleset: CachedRuleset) -> None:
    rng = random.Random(7)

    def change(number: int) -> None:
        table = rng.choice(("ours", "theirs"))
        add = f"add element inet {table} s {{ 10.0.0.{number % 7} }}"
        ruleset.nft(rng.choice((add, add, f"flush set inet {table} s")))

    with ThreadPoolExecutor(1) as other:
        for number in range(60):
            future = other.submit(change, number)
            ruleset.recall()
            if number % 2:
                # A value that was read during a change must not be trusted after it either.
                ruleset.recall()
            future.result()
            assert ruleset.recall() == ruleset.namespace.run(ruleset.read)
