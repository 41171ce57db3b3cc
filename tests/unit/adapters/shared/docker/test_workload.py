"""Tests how a Docker container's labels and Compose project become its identity for network policy."""

from adapters.shared.docker.container import parse_container
from adapters.shared.docker.workload import workload_form
from core.containers.workload_labels import SIZE_MAX
from core.events import SetWorkload
from core.policy.workloads import problem_of


def form(labels: dict[str, str] | None) -> dict[str, list[str]]:
    fields: dict[str, list[str]] = {}
    for field, text in workload_form(
        parse_container({"Id": "c0ffee" * 10, "Name": "/web", "Config": {"Labels": labels}})
    ):
        fields.setdefault(field, []).append(text)
    return fields


def test_workload_has_the_name_and_labels_of_the_container():
    assert form({"app": "web", "empty": ""}) == {
        "namespace": ["default"],
        "workload": ["web"],
        "label": ["app=web", "empty="],
    }
    assert form(None) == {"namespace": ["default"], "workload": ["web"]}


def test_namespace_comes_from_the_weave_label_or_the_compose_project():
    project = {"com.docker.compose.project": "shop", "com.docker.compose.service": "web"}
    assert form(project)["namespace"] == ["shop"]
    assert form({**project, "weave.namespace": "live"})["namespace"] == ["live"]
    assert form({"weave.namespace": "no/name"})["namespace"] == ["default"]


def test_invalid_and_oversized_labels_are_dropped_from_the_workload():
    many = {f"key{index}": "x" * 60 for index in range(500)}
    labels = {**many, "app": "web", "description": "long" * 1_000, "odd": "a\nb", "a=b": "c"}
    kept = form(labels)["label"]
    assert "app=web" in kept
    assert not [text for text in kept if text.startswith(("description", "odd", "a=b"))]
    assert sum(map(len, kept)) <= SIZE_MAX
    assert problem_of(SetWorkload("c", "default", "web", "c", tuple(kept))) == ""
