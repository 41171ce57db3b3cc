"""Simulates enabling, changing and disabling the password one host at a time, and checks that no frame is lost."""

import os
from dataclasses import replace

import pytest

from core.kernel.objects import SLEEVE, STREAM, PlaintextPeer
from sim.actions import Block, HostIndex, KillSleeve, SetPassword
from sim.scenario import HostSpec, Scenario
from tests.support.problems import problem_lines
from tests.unit.sim.lossless import LosslessNetwork
from tests.unit.sim.watched import THREE, TWO, A, B

pytestmark = pytest.mark.system
IS_LONG = bool(os.environ.get("WEAVE_TEST_LONG"))
"""Set by `make test-passwords`."""
CHANGES = [("none", "new"), ("first", "new"), ("first", "none")]


def set_everywhere(network: LosslessNetwork, *passwords: str, every_ms: int = 4_000) -> None:
    for host in network.world.hosts:
        assert network.perform(SetPassword(HostIndex(host.index), *passwords)) == [True]
        network.wait(every_ms)
        network.clear_history()
    network.wait(30_000)


@pytest.mark.parametrize(("old", "new"), CHANGES)
@pytest.mark.parametrize("seed", "12345" if IS_LONG else "1")
def test_password_change_loses_no_frame_on_fastdp_or_sleeve(old: str, new: str, seed: str) -> None:
    hosts = (*(replace(host, esp=host.nickname != "c") for host in THREE), HostSpec("d", (A,), behind_nat=True))
    network = LosslessNetwork(hosts, password=old != "none", seed=seed)
    encryption = "unencrypted" if new == "none" else "encrypted"
    for passwords in ((new, old), (new,)):
        set_everywhere(network, *passwords)
        assert network.connections() == {f"established {encryption} fastdp", f"established {encryption} sleeve"}
    assert not any(isinstance(item, PlaintextPeer) for host in network.world.hosts for item in host.kernel.observe())


@pytest.mark.parametrize("old", ["none", "first"])
def test_rolling_password_change_in_a_tree_topology_loses_no_frame(old: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The hosts form a tree, so there is no alternative route for any link."""
    configs = Scenario.configs
    monkeypatch.setattr(
        Scenario, "configs", lambda self: tuple(replace(config, discovery=False) for config in configs(self))
    )
    # The general checks would take most of the time. Frames are still checked after every change.
    for check in ("operated", "snapshot", "stepped"):
        monkeypatch.setattr(f"sim.checks.invariants.Checks.{check}", lambda *_: None)
    count = 100 if IS_LONG else 6
    others = (HostSpec(f"h{index}", (HostIndex((index - 1) // 4),), esp=index % 5 > 0) for index in range(1, count))
    network = LosslessNetwork((HostSpec("h0", esp=True), *others), password=old != "none", universe="10.32.0.0/16")
    for passwords in (("new", old), ("new",)):
        set_everywhere(network, *passwords, every_ms=1_000)
        assert network.connections() == {"established encrypted fastdp", "established encrypted sleeve"}


def test_enabling_a_password_loses_no_frame_if_the_sleeve_exits_with_the_agent() -> None:
    network = LosslessNetwork(tuple(replace(host, esp=True) for host in TWO))
    for passwords in (("new", "none"), ("new",)):
        for host in (A, B):
            assert network.perform(KillSleeve(host), SetPassword(host, *passwords)) == [True, True]
            network.wait(25_000)
    assert network.connections() == {"established encrypted fastdp"}


def test_fastdp_becomes_encrypted_even_if_the_sleeve_is_blocked() -> None:
    network = LosslessNetwork(tuple(replace(host, esp=True) for host in TWO))
    del network.run.checks.operated
    network.perform(Block(A, B, SLEEVE), Block(A, B, STREAM))
    set_everywhere(network, "new", "none", every_ms=15_000)
    assert network.connections() == {"established encrypted fastdp"}


@pytest.mark.parametrize(
    ("old", "warning"),
    [("none", "without a password are still accepted"), ("first", "the old password is still accepted")],
)
def test_alarm_is_raised_until_the_old_password_is_no_longer_accepted(old: str, warning: str) -> None:
    network = LosslessNetwork(TWO, password=old != "none")
    for host, state in ((A, "not changed yet: b"), (B, "all neighbours use the new password")):
        network.perform(SetPassword(host, "new", old))
        network.wait(20_000)
        (alarm,) = problem_lines(network.replica(A).mesh)
        assert warning in alarm
        assert state in alarm
    set_everywhere(network, "new")
    assert problem_lines(network.replica(A).mesh) == ()
    del network.run.checks.operated
    network.perform(SetPassword(B, old))
    network.wait(70_000)
    assert network.links(A) == 0
    assert not network.reaches(*network.world.hosts)
