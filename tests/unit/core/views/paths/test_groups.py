"""Tests that the groups of the report account for each field of `KnownContainer`.

The report judges one member of a group for all. If it overlooks a difference, it can print a false all-clear.
"""

from collections.abc import Callable
from dataclasses import fields, replace

import pytest

from core.types import cidr_of, subnet_of
from core.views.paths.groups import grouped
from core.views.paths.known_containers import KnownContainer
from core.views.paths.paths import Paths
from tests.unit.core.views.policy_report.shop import Shop, protecting, service

SEPARATING: dict[str, Callable[[KnownContainer], object]] = {
    "record": lambda it: it.record and replace(it.record, default_route="another"),
    "interfaces": lambda it: {**it.interfaces, cidr_of("10.40.1.7/24"): "weave"},
    "bridges": lambda it: (*it.bridges, "local"),
    "identities": lambda _: ["without-labels"],
    "owner": lambda it: replace(it),
    "inner_subnets": lambda _: (subnet_of("10.48.8.0/28"),),
}
"""The fields on which a verdict depends, each with a value that must take a replica out of its group."""
IRRELEVANT = {
    "peer": "it counts only through the links of bridges; towards the outside, the report tries two hosts of a group",
    "holder": "it only identifies the container in the web UI",
    "name": "it only appears in the text of a verdict",
    "project": "policies see it as the namespace and a label of the workload",
    "service": "policies see it as a label of the workload",
    "dns_names": "the report resolves no names",
    "local": "it adds only a state, which the report ignores, to what `bridges` and `record` contain",
}
"""The other fields, each with the reason why the members of a group may differ in it."""


def test_each_field_of_a_container_is_accounted_for() -> None:
    names = sorted(field.name for field in fields(KnownContainer))
    advice = "if a verdict depends on a new field, add it to the key in groups.py and to SEPARATING; else to IRRELEVANT"
    assert names == sorted((*SEPARATING, *IRRELEVANT)), advice


@pytest.mark.parametrize("field", SEPARATING)
def test_replicas_that_differ_in_a_field_are_not_in_one_group(field: str) -> None:
    shop = Shop()
    shop.service(shop.vps, "web", number=2, depends_on=("db",))
    shop.apply(protecting("db", {"from": [service("web")]}))
    paths = Paths(shop.snapshot())
    containers = {container.name: container for container in paths.containers}
    first, second, db = (containers[name] for name in ("shop-web-1", "shop-web-2", "shop-db-1"))

    def are_in_one_group() -> bool:
        return any(first in group and second in group for group in grouped([paths], [db], [True]))

    assert are_in_one_group()
    setattr(second, field, SEPARATING[field](second))
    assert not are_in_one_group()
