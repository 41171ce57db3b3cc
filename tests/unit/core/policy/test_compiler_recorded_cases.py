"""Checks the policy tables against 180 recorded NetworkPolicy scenarios, for nine pods and every protocol and port.

The recording comes from the public tool cyclonus (MIT). Each scenario has steps that create, change and delete
policies, pods and namespaces; the tables are updated incrementally.
"""

import json
import lzma
from pathlib import Path

from core.kernel.policy_objects import verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.model import PROTOCOLS
from core.policy.parse_network_policy import policy_of
from core.types import address_of

RECORDED = json.loads(lzma.decompress(Path(__file__).with_name("recorded_cases.json.xz").read_bytes()))
HEAD = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1"}
SERVED = tuple(
    sorted((f"serve-{port}-{name.lower()}", number, port) for port in (80, 81) for name, number in PROTOCOLS.items())
)
VERDICTS = {True: "allowed", False: "blocked"}


def follow(tables: Tables, step: dict) -> dict[str, Workload]:
    """Update the tables to one step of a scenario, and return its pods by name."""
    for name in {**tables.classes.namespaces, **step["namespaces"]}:
        tables.set_namespace(name, step["namespaces"].get(name) or {})
    policies = {policy.title: policy for policy in (policy_of({**HEAD, **item}) for item in step["policies"])}
    for title in (*tables.policies, *policies):
        tables.set_policy(title, policies.get(title))
    pods = {
        f"{pod['namespace']}/{pod['name']}": Workload(
            pod["namespace"], tuple(sorted((pod["labels"] or {}).items())), SERVED, (address_of(pod["ip"]),)
        )
        for pod in step["pods"]
    }
    for _, name in tuple(tables.classes.workloads):
        if name not in pods:
            tables.set_workload(("host", name), None, is_local=True)
    for name, pod in pods.items():
        tables.set_workload(("host", name), pod, is_local=True)
    tables.refresh()
    return pods


def test_verdicts_match_the_recorded_cyclonus_scenarios():
    count = 0
    for case in RECORDED["cases"]:
        tables = Tables()
        for step in case["steps"]:
            pods = follow(tables, step)
            sets = {name: tables.sets_of(("host", name)) for name in pods}
            classes = {name: tables.class_of(("host", name), pod.addresses[0]) for name, pod in pods.items()}
            for source, target, protocol, port, *expected in step["expected"]:
                number = PROTOCOLS[protocol]
                into = verdict(tables.entries, sets[target].into, classes[source], number, port)
                out_of = verdict(tables.entries, sets[source].out_of, classes[target], number, port)
                actual = [VERDICTS[into], VERDICTS[out_of], VERDICTS[into and out_of]]
                assert actual == expected, f"{case['description']}: {source} to {target}:{port}/{protocol}"
                count += source != target
    assert len(RECORDED["cases"]) == 180
    assert count == 87_492
