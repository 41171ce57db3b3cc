"""Tests the requests that `weave policy` and `weave why CONTAINER CONTAINER:PORT` send, and policy file validation."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from adapters.command import policy
from adapters.command.common import UsageError
from adapters.command.status import why
from adapters.shared.command_line import Failure

Requests = list[tuple[str, str, list[tuple[str, str]]]]


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> Requests:
    recorded: Requests = []

    def send_request(method: str, path: str, form: list[tuple[str, str]] | None = None) -> str:
        recorded.append((method, path, form or []))
        return "done\n"

    monkeypatch.setattr(policy, "request_or_fail", send_request)
    monkeypatch.setenv("SUDO_USER", "anna")
    return recorded


def test_all_documents_of_a_file_are_applied_together(requests: Requests, tmp_path: Path) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text("kind: Namespace\n---\n---\nkind: List\nitems: [{kind: NetworkPolicy}]\n")
    assert policy.policy(["apply", str(file)]) == ""
    ((method, path, form),) = requests
    assert (method, path) == ("POST", "/policies")
    documents = [json.loads(text) for name, text in form if name == "document"]
    assert documents == [{"kind": "Namespace"}, {"kind": "NetworkPolicy"}]
    assert ("author", "anna") in form


@pytest.mark.parametrize(
    "text", ["a: &x [1]\nb: *x\n", "a: [", "!!python/name:os.system", "", "2026-01-01: x", "kind: List\nitems: 5"]
)
def test_file_without_valid_policy_documents_is_refused(requests: Requests, tmp_path: Path, text: str) -> None:
    file = tmp_path / "odd.yaml"
    file.write_text(text)
    with pytest.raises(Failure, match=r"odd\.yaml"):
        policy.policy(["apply", str(file)])
    assert not requests


def test_policies_are_listed_and_removed(requests: Requests) -> None:
    assert policy.policy(["ls"]) == "done\n"
    policy.policy(["rm", "shop/web", "closed"])
    assert requests[1][:2] == ("POST", "/policies/remove")
    assert requests[1][2][:2] == [("name", "shop/web"), ("name", "closed")]
    for args in ([], ["ls", "x"], ["rm"], ["apply"], ["up"]):
        with pytest.raises(UsageError):
            policy.policy(args)


def test_why_with_a_port_queries_the_policy_verdict(requests: Requests) -> None:
    assert why(["web", "db:5432"]) == "done\n"
    assert why(["shop/web", "[fd00::7]:53/udp"]) == "done\n"
    assert [path for _, path, _ in requests] == [
        "/policies/why?from=web&to=db&port=5432",
        "/policies/why?from=shop%2Fweb&to=%5Bfd00%3A%3A7%5D&port=53%2Fudp",
    ]
    with pytest.raises(UsageError):
        why(["web", "db"])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('ingress:\n- ports:\n  - port: "5432"\n', "line 3: port '5432' is a string"),
        ("ports: [{port: 80-90}]", "line 1: port '80-90' is a string"),
        ("spec:\n  ingress: []\n  ingress: []\n", "line 3: 'ingress' appears twice, first in line 2"),
        ('{\n\t"a": 1,\n\t"a": 2\n}', "line 3: 'a' appears twice"),
        ("spec:\n\tingress: []\n", "line 2"),
    ],
)
def test_policy_file_error_includes_the_line_number(
    requests: Requests, tmp_path: Path, text: str, message: str
) -> None:
    (tmp_path / "file").write_text(text)
    with pytest.raises(Failure, match=message):
        policy.policy(["apply", str(tmp_path / "file")])
    assert not requests


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_may_have_tabs_and_a_label_may_be_called_port(requests: Requests, tmp_path: Path, encoding: str) -> None:
    document = {"matchLabels": {"port": "5432"}, "ports": [{"port": "http-2"}]}
    text = json.dumps(document, indent="\t", separators=(",", ":\t"))
    (tmp_path / "file").write_text(f"\t{text}\t\n\t\n", encoding, newline="\r\n")
    policy.policy(["apply", str(tmp_path / "file")])
    assert json.loads(requests[0][2][0][1]) == document


@pytest.mark.parametrize(
    "number", ["53:53", "1:20:30", "053", "080", "0o17", "0b11", "1e3", "80.0", "on", "!!int 53:53"]
)
@pytest.mark.parametrize(
    "prefix",
    ["ports:\n- port:", "ports:\n- endPort:", "destinationPort:\n  number:", "range:\n  end:", "spec:\n  priority:"],
)
def test_a_number_that_yaml_versions_read_differently_is_refused(
    requests: Requests, tmp_path: Path, prefix: str, number: str
) -> None:
    (tmp_path / "file").write_text(f"{prefix} {number}\n")
    with pytest.raises(Failure, match=r"line 2: \w+ '.*' is not a plain decimal number"):
        policy.policy(["apply", str(tmp_path / "file")])
    assert not requests


@pytest.mark.parametrize(
    "value", ["no", "On", "true", "010", "0", "1.10", "12:30", "2026-01-01", "1e3", "0x1f", "=", ".inf"]
)
def test_names_and_labels_are_read_as_strings_without_yaml_coercion(
    requests: Requests, tmp_path: Path, value: str
) -> None:
    (tmp_path / "file").write_text(f"namespace: {value}\nmatchLabels:\n  port: {value}\nvalues:\n- {value}\n")
    policy.policy(["apply", str(tmp_path / "file")])
    assert json.loads(requests[0][2][0][1]) == {"namespace": value, "matchLabels": {"port": value}, "values": [value]}


def test_numbers_and_null_keep_their_types(requests: Requests, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("spec:\n  priority: 0\n  ports: [{port: 0x50, endPort: 1_000}]\n  egress:\n")
    policy.policy(["apply", str(tmp_path / "file")])
    spec = {"priority": 0, "ports": [{"port": 80, "endPort": 1000}], "egress": None}
    assert json.loads(requests[0][2][0][1]) == {"spec": spec}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ports: [{port:80}]", "line 1: 'port:80' has no value"),
        ("ports: [{port: 80,443}]", "line 1: '443' has no value"),
        ("matchLabels:\n  on: call\n", "line 2: put the key 'on' in quotation marks"),
        ("matchLabels:\n  010: x\n", "line 2: put the key '010' in quotation marks"),
        ("a: 1\n<<: {a: 2}\n", "line 2: merge keys"),
    ],
)
def test_a_key_that_would_be_lost_or_renamed_is_refused(
    requests: Requests, tmp_path: Path, text: str, message: str
) -> None:
    (tmp_path / "file").write_text(text)
    with pytest.raises(Failure, match=message):
        policy.policy(["apply", str(tmp_path / "file")])
    assert not requests
