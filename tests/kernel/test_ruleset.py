"""Tests the cache of the nftables ruleset: it is reread only after a change, and is never stale."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from datapath.firewall import nftables
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
SET = "{ type ipv4_addr; }"


class Place:
    """A namespace with an nftables table `ours`, whose content one thread caches."""

    def __init__(self) -> None:
        self.inside = Namespace()
        self.reads = 0
        self.rules = self.inside.run(NftablesCache)
        self.do(f"add table inet ours; add set inet ours s {SET}; add table inet theirs; add set inet theirs s {SET}")

    def do(self, script: str) -> None:
        done = self.inside.sh("nft", script)
        assert done.returncode == 0, done.stderr

    def read(self) -> tuple[str, ...]:
        self.reads += 1
        items = nftables.list_table("inet", "ours") or []
        return tuple(sorted(text for item in items if "set" in item for text in item["set"].get("elem", ())))

    def recall(self) -> tuple[str, ...]:
        return self.inside.run(lambda: self.rules.recall(self.read, "ours", "filter"))


@pytest.fixture
def place() -> Iterator[Place]:
    made = Place()
    yield made
    made.inside.run(made.rules.close)
    made.inside.remove()


def test_cache_is_reread_only_after_its_table_has_changed(place: Place) -> None:
    assert place.recall() == place.recall() == ()
    place.do("add element inet theirs s { 10.0.0.1 }")
    assert place.recall() == ()
    assert place.reads == 1
    place.do("add element inet ours s { 10.0.0.1 }")
    assert place.recall() == place.recall() == ("10.0.0.1",)
    assert place.reads == 2
    place.do("flush ruleset")
    assert place.recall() == ()


def test_iptables_forward_chain_invalidates_the_cache_but_docker_rules_do_not(place: Place) -> None:
    place.recall()
    for count, words in enumerate(("-N DOCKER", "-A FORWARD -j DOCKER", "-P FORWARD DROP", "-F FORWARD"), 1):
        assert place.inside.sh("iptables-nft", *words.split()).returncode == 0
        place.recall()
        assert place.reads == count, words
        place.inside.sh("iptables-nft", "-A", "DOCKER", "-j", "RETURN")
        place.recall()
        assert place.reads == count, "a rule in a chain of Docker's"


def test_notification_overflow_invalidates_the_cache(place: Place) -> None:
    place.recall()
    many = ", ".join(f"10.{number >> 8}.{number & 255}.1" for number in range(20_000))
    place.inside.run(lambda: nftables.run("-f", "-", script=f"add element inet theirs s {{ {many} }}\n"))
    place.do("add element inet ours s { 10.0.0.1 }")
    assert place.recall() == ("10.0.0.1",)


def test_own_write_updates_the_cache_unless_there_was_another_change(place: Place) -> None:
    def replace(address: str, meanwhile: str = "") -> None:
        place.recall()
        if meanwhile:
            place.do(meanwhile)
        place.do(f"flush set inet ours s; add element inet ours s {{ {address} }}")
        place.inside.run(lambda: place.rules.replaced((address,), "ours", "filter"))

    replace("10.0.0.1")
    assert place.recall() == ("10.0.0.1",)
    assert place.reads == 1
    replace("10.0.0.2", "add table inet third")
    assert place.recall() == ("10.0.0.2",)
    assert place.reads == 2, "it might have been different"


def test_cache_matches_the_kernel_after_concurrent_changes(place: Place) -> None:
    entropy = random.Random(7)

    def change(number: int) -> None:
        table = entropy.choice(("ours", "theirs"))
        add = f"add element inet {table} s {{ 10.0.0.{number % 7} }}"
        place.do(entropy.choice((add, add, f"flush set inet {table} s")))

    with ThreadPoolExecutor(1) as other:
        for number in range(60):
            working = other.submit(change, number)
            place.recall()
            if number % 2:
                # A value that was read during a change must not be trusted after it either.
                place.recall()
            working.result()
            assert place.recall() == place.inside.run(place.read)
