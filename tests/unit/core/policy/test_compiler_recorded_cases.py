"""Checks the policy tables against 180 recorded NetworkPolicy scenarios, for nine pods and every protocol and port.

The recording comes from the public tool cyclonus (MIT). Each scenario has steps that create, change and delete
policies, pods and namespaces; the tables are updated incrementally.
"""

from core.kernel.policy_objects import verdict
from core.policy.compiler import Tables
from core.policy.model import PROTOCOLS
from tests.unit.core.policy.recorded_cases import RECORDED, follow

VERDICTS = {True: "allowed", False: "blocked"}


def test_verdicts_match_the_recorded_cyclonus_scenarios():
    count = 0
    for case in RECORDED["cases"]:
        tables = Tables()
        for step in case["steps"]:
            pods = follow(tables, step)
            sets = {name: tables.sets_of(("host", name)) for name in pods}
            # One recorded step gives two pods the same address, so a lookup by address would confuse them.
            classes = {name: tables._classes_of["host", name][pod.addresses[0]] for name, pod in pods.items()}
            for source, target, protocol, port, *expected in step["expected"]:
                number = PROTOCOLS[protocol]
                into = verdict(tables.entries, sets[target].into, classes[source], number, port)
                out_of = verdict(tables.entries, sets[source].out_of, classes[target], number, port)
                actual = [VERDICTS[into], VERDICTS[out_of], VERDICTS[into and out_of]]
                assert actual == expected, f"{case['description']}: {source} to {target}:{port}/{protocol}"
                count += source != target
    assert len(RECORDED["cases"]) == 180
    assert count == 87_492
