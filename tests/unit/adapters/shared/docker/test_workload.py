"""Tests how a Docker container's labels and Compose project become its identity for network policy."""

from adapters.shared.docker.container import parse_container
from adapters.shared.docker.workload import workload_form
from core.events import SetWorkload
from core.policy.strict_reader import selector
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
    assert form({"com.docker.compose.project": "x" * 64})["namespace"] == ["x" * 64]
    assert form({"weave.namespace": "no/name"})["namespace"] == ["default"]


def test_policies_select_by_any_label_however_many_and_long_they_are():
    many = {f"key{index}": "x" * 60 for index in range(500)}
    labels = {**many, "app": "web", "description": "long" * 50, "odd": "a\nb", "a=b": "c"}
    kept = form(labels)["label"]
    published = dict(text.split("=") for text in kept)
    assert selector({"matchLabels": {**many, "description": labels["description"]}}, "").selects(published)
    assert selector({"matchExpressions": [{"key": "odd", "operator": "Exists"}]}, "").selects(published)
    assert not selector({"matchLabels": {"description": "other" * 50}}, "").selects(published)
    assert "long" not in published["description"]
    assert problem_of(SetWorkload("c", "default", "web", "c", tuple(kept))) == ""
