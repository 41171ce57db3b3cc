"""Loads the recorded NetworkPolicy scenarios, and follows their steps."""

import json
import lzma
from pathlib import Path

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
