"""Tests the output format of `weave ps`, which scripts parse."""

from adapters.command.ps_lines import ps_lines, with_containers

ID = "0123456789abcdef" * 4
REST = "ba:8c:b9:dc:e1:c9 10.2.1.1/24 10.2.2.1/24"
OTHER = "ba:00:00:00:00:01 10.2.1.2/24"
TEXT = f"# a note\nweave:expose 7a:c4:8b:a1:e6:ad\n{ID} {REST}\nns1 {OTHER}\n"


def test_ps_without_arguments_lists_all_containers_by_short_id() -> None:
    assert list(ps_lines(TEXT, ())) == [
        "# a note",
        "weave:expose 7a:c4:8b:a1:e6:ad",
        f"{ID[:12]} {REST}",
        "ns1 ba:00:00:00:00:01 10.2.1.2/24",
    ]


def test_ps_labels_containers_with_the_name_that_was_passed() -> None:
    names = {"a-rather-long-name": ID}
    lines = ps_lines(
        TEXT, ("a-rather-long-name", ID[:14], "/run/netns/ns1", "nobody"), lambda name: names.get(name, "")
    )
    assert list(lines) == [
        "# a note",
        f"a-rather-lon {REST}",
        f"{ID[:12]} {REST}",
        "/run/netns/ns1 ba:00:00:00:00:01 10.2.1.2/24",
    ]


def test_ps_queries_docker_only_for_names_that_it_cannot_resolve() -> None:
    lookups: list[str] = []
    list(ps_lines(TEXT, ("weave:expose", ID, "ns1", "web"), lambda name: lookups.append(name) or ""))
    assert lookups == ["web"]


def test_ps_maps_docker_endpoints_to_their_containers() -> None:
    text = f"{TEXT}endpoint-e1 {OTHER}\nendpoint-e2 {OTHER}\n"
    assert with_containers(text, lambda: {"e1": ID}) == f"{TEXT}{ID} {OTHER}\nendpoint-e2 {OTHER}\n"


def test_ps_does_not_query_docker_if_there_are_no_endpoints() -> None:
    lookups: list[str] = []
    assert with_containers(TEXT, lambda: lookups.append("") or {}) == TEXT
    assert not lookups
