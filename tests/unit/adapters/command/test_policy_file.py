"""Tests how `weave policy apply` reads a file, and which mistakes in it are refused."""

import json
from pathlib import Path

import pytest

from adapters.command import policy
from adapters.shared.command_line import Failure
from tests.unit.adapters.command.policy_requests import Requests


@pytest.mark.parametrize(
    "text", ["a: &x [1]\nb: *x\n", "a: [", "!!python/name:os.system", "", "2026-01-01: x", "kind: List\nitems: 5"]
)
def test_file_without_valid_policy_documents_is_refused(requests: Requests, tmp_path: Path, text: str) -> None:
    file = tmp_path / "odd.yaml"
    file.write_text(text)
    with pytest.raises(Failure, match=r"odd\.yaml"):
        policy.policy(["apply", str(file)])
    assert not requests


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
