"""Tests that `weave compose-up` deletes no container that has data outside its volumes."""

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.plan import Request, plan_undo, refuse_risks
from core.defaults import COMPOSE_PROJECT
from tests.unit.adapters.tools.compose.situations import BRIDGE, CONVERTED, after, container, plan, shop, situation

FILES = {f"{COMPOSE_PROJECT}.config_files": "compose.yaml,/var/lib/weave-compose/shop.yaml"}
PLAIN = container("web")
PLACED = PLAIN._replace(labels={**PLAIN.labels, **FILES})
GROWN = {"layer_files": lambda _: {"/var/lib/web/table": 40_000_000}}
RUNS = CONVERTED | after("a") | {"containers": [PLACED]}
DELETED = {
    "a conversion": ("a", BRIDGE | {"containers": [PLAIN]}),
    "a network that already has the driver": ("a", CONVERTED | {"containers": [PLAIN]}),
    "a move": ("a=db b", RUNS),
    "a further replica": ("a=db,web b=web", RUNS),
}


@pytest.mark.parametrize("case", DELETED)
def test_the_refusal_names_the_files_and_advises_against_force(case: str) -> None:
    words, fields = DELETED[case]
    assert plan(words, **fields).risks == []
    with pytest.raises(Failure, match=r"shop-web-1 has written 40\.0 MB outside its volumes") as refusal:
        refuse_risks(plan(words, **fields, **GROWN), Request())
    for part in ("shop-web-1:/var/lib/web DIRECTORY", "--force-recreate web", "Do not add --force"):
        assert part in str(refusal.value)


def test_undo_recreates_containers_too() -> None:
    (risk,) = plan_undo(shop(), situation(**RUNS, **GROWN), Request(), {}).risks
    assert "outside its volumes" in risk.text


def test_no_layer_is_measured_unless_its_container_is_deleted() -> None:
    def measure(measured: DockerContainer) -> dict[str, int]:
        raise AssertionError(measured.name)

    assert plan("", **RUNS, layer_files=measure).risks == []
    assert plan("a", request={"starts": False}, **BRIDGE, containers=[PLAIN], layer_files=measure).risks == []
