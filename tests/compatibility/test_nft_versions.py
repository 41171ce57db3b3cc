"""Agents with the nft of Debian 12, which the image ships, on hosts where a newer or an older nft runs as well.

nft up to 1.1.1 crashes on sets that 1.1.2 or later has created.
"""

import os
import signal
from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import Listener
from datapath.firewall.published_ports import PortsTable
from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.labs import lab_file, quiet_lab
from tests.support.waiting import eventually_equal

UNTESTED = "OTHER VERSIONS OF NFT ARE NOT TESTED"
WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"{UNTESTED}: {WHY_NOT}")
TEXT = lab_file(f"wnnv{os.getpid()}", "AB", launch=None, containers=("A.one", "A.published", "B.two"))
LAUNCH = ("launch", "--password", "correct horse", "--resolv-conf", "/dev/null", "--docker-api=")
FOREIGN = """
table inet theirs {
    set blocked { type ipv4_addr; }
    chain input { type filter hook input priority 0; ip saddr @blocked drop; }
}
"""
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: egress}
spec: {podSelector: {}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]}
"""
TABLES = {f"weave-{name}" for name in ("agent-ports", "edge", "guard", "names", "policy", "ports", "services")}
OTHER_WORDS = {"table", "inet", "theirs"}
"""The other words in the output of `nft list tables`."""


def nft_of(suite: str) -> tuple[str, ...]:
    try:
        return debian_root.nft(suite)
    except UnavailableError as error:
        pytest.skip(f"{UNTESTED}: {error}")


def our_tables(world: World) -> set[str]:
    """Whether there is a table `weave-forwarding` depends on the sysctl that the namespace has inherited."""
    return set(world.run("A", *nft_of("trixie"), "list", "tables").split()) - OTHER_WORDS - {"weave-forwarding"}


def export_service(world: World) -> None:
    world.weave("A", "service", "export", "web", "8080", "--check", "none", "--to", world.address("A.one"))


def reaches(world: World) -> bool:
    return world.try_to("A.one", "ping", "-c1", "-W1", world.address("B.two")).returncode == 0


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    """The agent of host A starts after a newer nft has created a set there, and then writes all its tables."""
    newer, policy = nft_of("trixie"), tmp_path_factory.mktemp("nft") / "policy.yaml"
    policy.write_text(POLICY)
    with quiet_lab(TEXT) as lab:
        world = World(lab)
        world.run("A", *newer, FOREIGN)
        if world.try_to("A", "nft", "list", "ruleset").returncode not in (-signal.SIGSEGV, 128 + signal.SIGSEGV):
            pytest.skip(f"{UNTESTED}: the nft of this machine does not crash on newer sets")
        world.weave("B", *LAUNCH, "--name", "7e:00:00:00:00:02")
        world.weave("A", *LAUNCH, "--name", "7e:00:00:00:00:01", lab.address("B", "A"))
        lab.attach("A", "one")
        lab.attach("A", "published")
        lab.attach("B", "two")
        world.weave("A", "expose")
        export_service(world)
        world.weave("A", "policy", "apply", str(policy))
        published = Listener("tcp", "", 8081, ((world.address("A.published"), 80),))
        run_in(world.path("A"), lambda: PortsTable("weave").ensure((published,)))
        yield world


def test_all_tables_are_written_beside_the_sets_of_a_newer_nft(world: World) -> None:
    eventually_equal(lambda: our_tables(world), TABLES)
    eventually_equal(lambda: reaches(world), True)
    assert "nft" not in world.weave("A", "status")
    report = " ".join(world.try_to("A", "weave", "doctor").stdout.split())
    assert "nft crashed" not in report
    assert "were not checked: inet theirs" in report


def test_another_number_of_endpoints_replaces_the_rules_beside_the_sets_of_a_newer_nft(world: World) -> None:
    def rules() -> str:
        return world.run("A", *nft_of("trixie"), "list", "table", "inet", "weave-services")

    world.weave("A", "service", "bind", "web", world.address("A.one"), world.address("B.two"))
    eventually_equal(lambda: "mod 2 map" in rules(), True)
    export_service(world)
    eventually_equal(lambda: "mod 2 map" in rules(), False)


def test_older_nft_versions_can_list_a_ruleset_with_our_tables(world: World) -> None:
    oldest, newer = nft_of("bullseye"), nft_of("trixie")
    eventually_equal(lambda: our_tables(world), TABLES)
    world.run("A", *newer, "delete", "table", "inet", "theirs")
    assert set(world.run("A", "nft", "list", "ruleset").split()) >= TABLES
    world.run("A", *oldest, FOREIGN + "delete table inet theirs")
    # nft 0.9.8 cannot print the maps of services, whose keys contain a random number.
    world.weave("A", "service", "rm", "web")
    eventually_equal(lambda: our_tables(world), TABLES - {"weave-services"})
    assert set(world.run("A", *oldest, "list", "ruleset").split()) >= TABLES - {"weave-services"}
    world.run("A", *newer, FOREIGN)
    export_service(world)
    eventually_equal(lambda: our_tables(world), TABLES)


def test_tables_restored_by_a_newer_nft_are_rewritten_by_the_agent(world: World) -> None:
    newer = nft_of("trixie")
    # While that container is attached, the agent restores `weave-ports` if it has read the fixture's table by now.
    world.weave("A", "detach", world.path("A.published"))
    saved = "".join(world.run("A", *newer, "list", "table", "inet", name) for name in sorted(TABLES - {"weave-ports"}))
    world.run("A", *newer, f"flush ruleset\n{FOREIGN}{saved}")
    for table in sorted(TABLES - {"weave-ports"}):
        eventually_equal(lambda table=table: world.try_to("A", "nft", "list", "table", "inet", table).returncode, 0)
    eventually_equal(lambda: our_tables(world), TABLES - {"weave-ports"})
    eventually_equal(lambda: reaches(world), True)


def test_a_reset_removes_all_tables(world: World) -> None:
    world.weave("A", "reset", "--force")
    assert "weave" not in world.run("A", *nft_of("trixie"), "list", "tables")
