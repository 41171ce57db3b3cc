"""Tests that the recipes of `docs/how-to/hosts.md`, and commands that only tidy targets, split no network.

Each test ends with a restart of all agents, because a split shows only when the connections have closed.
"""

import pytest

from sim.actions import (
    ConnectTo,
    CutPower,
    ForgetAddress,
    HostIndex,
    Relaunch,
    RemovePeers,
    Renumber,
    ReplaceTargets,
    Retire,
    Start,
)
from sim.scenario import HostSpec
from sim.world.names import address_of
from tests.sim.operators import STAR, D, forget, joined, printed, problems_of, restart_all
from tests.sim.sites import reconfigure
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

pytestmark = pytest.mark.system
SERVER_AND_HOME = (HostSpec("a"), HostSpec("b", (A,), behind_nat=True))


def replace_targets(network: SimulatedNetwork, host: HostIndex, *targets: HostIndex) -> None:
    network.perform(ReplaceTargets(host, tuple(map(network.world.network.addresses.own, targets))))
    network.wait(15_000)


def retire(network: SimulatedNetwork, host: HostIndex) -> None:
    assert all(network.perform(Retire(host)))
    network.wait(10_000)


@pytest.mark.parametrize("forgetting", [(B,), (B, C)])
def test_forgetting_the_old_address_of_a_host_that_has_moved(forgetting: tuple[HostIndex, ...]) -> None:
    network = joined(STAR[:3])
    network.perform(Renumber(A))
    network.wait(30_000)
    network.perform(*(ForgetAddress(host, address_of(A)) for host in forgetting))
    network.wait(1_000)
    assert printed(network, B) == ""
    assert restart_all(network) == "a b c"


def test_replacing_a_target_with_a_host_that_is_then_reset() -> None:
    network = joined(STAR[:3])
    replace_targets(network, C, B)
    retire(network, B)
    assert restart_all(network) == "a c"


def test_replacing_the_target_of_a_retired_first_host() -> None:
    network = joined(STAR)
    retire(network, A)
    replace_targets(network, D, B)
    assert restart_all(network) == "b c d"


@pytest.mark.parametrize("is_finished", [False, True])
def test_replacing_the_server_with_a_token_from_the_home(is_finished: bool) -> None:
    network = joined((*SERVER_AND_HOME, HostSpec("c", (B,))))
    replace_targets(network, B, C)
    if is_finished:
        retire(network, A)
        replace_targets(network, C)
    assert restart_all(network) == ("b c" if is_finished else "a b c")


def test_giving_the_home_the_new_address_of_its_server() -> None:
    network = joined(SERVER_AND_HOME)
    network.perform(Renumber(A))
    replace_targets(network, B, A)
    assert restart_all(network) == "a b"


def test_forgetting_one_of_two_failed_servers() -> None:
    network = joined((HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A,), behind_nat=True)))
    network.perform(CutPower(A), CutPower(B))
    network.wait(90_000)
    forget(network, C, A)
    network.perform(Start(B))
    assert restart_all(network) == "b c"


def test_forgetting_a_server_that_is_down_and_cannot_dial_back() -> None:
    network = joined(SERVER_AND_HOME)
    network.perform(CutPower(A))
    network.wait(90_000)
    assert forget(network, B, A).endswith("if it is gone for good, run: weave rmpeer a\n")
    network.perform(Start(A))
    assert restart_all(network) == "a b"


def test_forgetting_one_of_two_targets_before_the_other_is_reset() -> None:
    network = joined((HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A, B))))
    assert forget(network, C, A).startswith("nobody is separated")
    retire(network, B)
    assert restart_all(network) == "a c"


def test_forgetting_a_member_that_is_no_target() -> None:
    network = joined(STAR[:3])
    assert forget(network, B, C) == ""
    retire(network, A)
    assert restart_all(network) == "b c"


def test_removing_a_running_host_and_then_forgetting_it() -> None:
    network = joined(STAR[:3])
    retire(network, A)
    assert [forget(network, host, A) for host in (B, C)] == ["", ""]
    assert restart_all(network) == "b c"


def test_removing_a_dead_host() -> None:
    network = joined(STAR[:3])
    network.perform(Retire(A, with_reset=False))
    network.wait(90_000)
    assert all(network.perform(RemovePeers(B, (A,), False)))
    network.wait(10_000)
    assert forget(network, C, A) == ""
    assert restart_all(network) == "b c"


def test_renaming_a_host_and_changing_the_range_after_the_targets_were_removed() -> None:
    network = joined(STAR[:2], allow=("two-rings",))
    replace_targets(network, B)
    reconfigure(network, A, nickname="renamed")
    assert all(network.perform(*(Relaunch(host, "10.33.0.0/24") for host in (A, B))))
    assert restart_all(network) == "renamed b"


def test_connect_makes_a_second_network_part_of_the_first() -> None:
    network = joined((HostSpec("a"), HostSpec("b")))
    network.perform(ConnectTo(B, A))
    network.wait(1_000)
    assert restart_all(network) == "a b"


def test_no_view_blames_forget_for_a_power_cut() -> None:
    network = joined(STAR[:3])
    replace_targets(network, C, B)
    network.perform(CutPower(A), CutPower(B))
    network.wait(90_000)
    problems = problems_of(network, C)
    assert sorted(problem.subject for problem in problems if problem.subject in ("a", "b")) == ["a", "b"]
    assert not any("has separated" in problem.text for problem in problems)
