"""Tests the simulated `weave policy` commands."""

from dataclasses import replace

import pytest

from sim import Expectation, Scenario, ScenarioError, Step, dump, load, play
from sim.actions import AllocateAddresses, ApplyPolicyYaml, Attach, RemoveNamedPolicy
from sim.faults.policies import SPECS, ApplyPolicy, LabelContainer, RemovePolicy
from tests.unit.sim.watched import ONE, TWO, A, B, SimulatedNetwork

POLICY = """\
kind: Namespace
metadata: {name: default, labels: {public: no}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress:
    - from: [{podSelector: {matchLabels: {version: 1.10}}}]
      ports: [{port: 5432}]
"""
SCENARIO = Scenario("1", TWO, "10.32.0.0/24", "seed", 20_000)


def test_agent_accepts_every_sample_policy_and_its_removal() -> None:
    network = SimulatedNetwork(ONE)
    for number in range(len(SPECS)):
        for action in (ApplyPolicy(A, number, number), RemovePolicy(A, number)):
            network.perform(action)
            network.wait(500)
    assert network.simulation.expected.done == {"operate": 2 * len(SPECS)}


def test_only_an_attached_container_is_labelled() -> None:
    network = SimulatedNetwork(ONE)
    network.perform(Attach(A, "attached"), AllocateAddresses(A, ("bare",)))
    labellings = (LabelContainer(A, name, "app=a") for name in ("attached", "bare", "unknown"))
    assert network.perform(*labellings) == [True, False, False]


def test_users_policy_is_enforced_on_another_host_until_it_is_removed() -> None:
    attachments = (Attach(A, "web", label="version=1.10"), Attach(A, "guest"), Attach(B, "db", label="app=db"))
    steps = (
        *(Step(2_000, action) for action in attachments),
        Step(4_000, ApplyPolicyYaml(A, POLICY)),
        Step(15_000, RemoveNamedPolicy(B, "db")),
    )
    denied = ("guest -> db:5432", "web -> db:80", "web -> db:5432/udp", "web -> db")
    expect = (
        Expectation(10_000, (A,), "reaches", "web -> db:5432"),
        *(Expectation(10_000, (A,), "reaches", pattern, never=True) for pattern in denied),
        *(Expectation(19_000, (A,), "reaches", pattern) for pattern in denied),
    )
    scenario = replace(SCENARIO, steps=steps, expect=expect)
    assert not play(scenario).violation
    assert load(dump(scenario)) == scenario


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("policy.yaml", "not its name"),
        (POLICY.replace("5432", "053"), "line 11: port '053'"),
        (POLICY.replace("ingress", "ingres"), "ingres"),
        (f"{POLICY}---\n{POLICY}", "defined twice"),
    ],
    ids=["file name", "ambiguous number", "unknown field", "duplicate"],
)
def test_invalid_policy_is_a_mistake_in_the_scenario(text: str, message: str) -> None:
    with pytest.raises(ScenarioError, match=rf"^field 'steps\[0\].text': .*{message}"):
        play(replace(SCENARIO, steps=(Step(1_000, ApplyPolicyYaml(A, text)),)))
