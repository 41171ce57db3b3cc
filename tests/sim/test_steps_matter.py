"""Tests that every kind of request matters: if the agent acknowledges it and does nothing, an invariant fails.

Docker's and Kubernetes' events have no response, and a later listing makes up for one that is ignored. The mutants in
`tests/mutants` name the scenarios and tests that notice if such events never take effect.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from unittest.mock import patch

import pytest

from core.effects import Answer, Effect, Ok
from core.events import Event
from core.replica import Replica
from core.types import Instant
from sim import actions as do
from sim.action import Action
from sim.run import play
from sim.scenario import HostSpec, Scenario, Step
from sim.simulation import Simulation
from tests.unit.sim.watched import THREE, TWO, A, B, C

pytestmark = pytest.mark.nightly("slow tests of the simulator's tools")
STEP_MS, SETTLE_US = 5_000, 90_000_000
POLICY = "{kind: NetworkPolicy, apiVersion: networking.k8s.io/v1, metadata: {name: a}, spec: {podSelector: {}}}"
WEB, DB = do.Attach(A, "web"), do.Attach(B, "db")
ON_NETWORK = do.StartPluginContainer(A, "web", network="app")
LOCKED = {"password": True, "host_keys": True}
WITH_GUEST = {**LOCKED, "hosts": THREE, "core": (A, B)}
NEWCOMER = {**WITH_GUEST, "hosts": (*TWO, HostSpec("c", (A,), starts=False))}


@dataclass(frozen=True)
class Case:
    """Steps of which the last is ignored, and the settings that they need."""

    steps: tuple[Action, ...]
    settings: dict[str, object] = field(default_factory=dict)

    def scenario(self) -> Scenario:
        steps = tuple(Step(STEP_MS * number, action) for number, action in enumerate(self.steps, 1))
        defaults = {"seed": "1", "hosts": TWO, "universe": "10.32.0.0/22", "ring": "seed"}
        return Scenario(**defaults | self.settings, steps=steps, until_ms=steps[-1].at_ms + STEP_MS)


CASES = (
    Case((WEB, do.AddName(A, "web", "alias"))),
    Case((WEB, do.AddName(A, "web", "alias"), do.RemoveName(A, "alias"))),
    Case((do.AllocateAddresses(A, ("one",)),)),
    Case((do.AllocateInSubnet(A, "one", "10.32.1.0/24"),)),
    Case((do.ClaimAddress(A, "one", "10.32.0.9"),)),
    Case((do.AllocateAddresses(A, ("one",)), do.ReleaseAddresses(A, ("one",)))),
    Case((WEB,)),
    Case((WEB, do.Detach(A, "web"))),
    Case((WEB, do.Move(A, "web", "10.2.1.1/24"))),
    Case((do.Expose(A),)),
    Case((do.Expose(A), do.Hide(A))),
    Case((WEB, DB, do.ApplyPolicy(A, 1, 0))),
    Case((WEB, DB, do.ApplyPolicy(A, 1, 0), do.RemovePolicy(A, 1))),
    Case((WEB, DB, do.ApplyPolicyYaml(A, POLICY))),
    Case((WEB, DB, do.ApplyPolicyYaml(A, POLICY), do.RemoveNamedPolicy(A, "a"))),
    Case((WEB, DB, do.ApplyPolicy(A, 1, 1), do.LabelContainer(A, "web", "app=a"))),
    Case((WEB, do.LabelPod(A, "web", "app=a")), {"cluster": True, "ring": "consensus"}),
    Case((WEB, do.Export(A, 1))),
    Case((WEB, do.Attach(A, "db"), do.Export(A, 1, "web"), do.BindService(A, 1, "db"))),
    Case((WEB, do.Export(A, 1), do.RemoveService(A, 1))),
    Case((ON_NETWORK, do.ServeOnNetwork(A, 1, "app", "web"))),
    Case((ON_NETWORK, do.SetNetworkExposure(A, "app", True))),
    Case((do.StartPluginContainer(A, "web"),)),
    Case((do.ConnectTo(A, B),)),
    Case((do.ForgetTarget(B, A),)),
    Case((do.ForgetAddress(B, "10.0.0.1"),)),
    Case((do.ReplaceTargets(B, ()),)),
    Case((do.ResetHost(B),)),
    Case((do.Retire(B),)),
    Case((do.Retire(B, with_reset=False), *[do.BackUp(A)] * 14, do.RemovePeers(A, (B,), False))),
    Case((do.Retire(B, with_reset=False), *[do.BackUp(A)] * 14, do.RemoveDead(A))),
    Case((do.Lock(A),), LOCKED),
    Case((do.Lock(A), do.Unlock(A)), LOCKED),
    Case((do.Lock(A), do.Revoke(A, C)), WITH_GUEST),
    Case((do.Lock(A), do.Invite(A, 1)), NEWCOMER),
    Case((do.Lock(A), do.Invite(A, 1), do.CancelInvitation(A, 1)), NEWCOMER),
)


@contextmanager
def ignoring(action: Action) -> Iterator[None]:
    """Let agents acknowledge, without any effect, what they receive while this step is applied."""
    apply_step = Simulation.apply

    def acknowledge(_replica: Replica, event: Event, _at: Instant) -> list[Effect]:
        return [Answer(event.request, Ok(""))] if hasattr(event, "request") else []

    def apply(simulation: Simulation, step: Action) -> bool:
        with patch.object(Replica, "apply", acknowledge if step == action else Replica.apply):
            return apply_step(simulation, step)

    with patch.object(Simulation, "apply", apply):
        yield


@pytest.mark.parametrize("case", CASES, ids=lambda case: type(case.steps[-1]).__name__)
def test_ignored_request_violates_an_invariant(case: Case) -> None:
    with patch("sim.run.SETTLE_US", SETTLE_US), patch("sim.run.STAY_US", 0):
        with ignoring(case.steps[-1]):
            report = play(case.scenario())
        assert not report.skipped or report.violation
        assert report.violation.startswith("I"), report
        assert not play(case.scenario()).violation
