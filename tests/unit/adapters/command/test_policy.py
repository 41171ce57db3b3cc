"""Tests the requests that `weave policy` and `weave why CONTAINER CONTAINER:PORT` send."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from adapters.command import history, policy
from adapters.command.common import UsageError
from adapters.command.status import why
from adapters.shared.command_line import Failure
from tests.unit.adapters.command.policy_requests import Requests


def test_all_documents_of_a_file_are_applied_together(requests: Requests, tmp_path: Path) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text("kind: Namespace\n---\n---\nkind: List\nitems: [{kind: NetworkPolicy}]\n")
    assert policy.policy(["apply", str(file)]) == ""
    ((method, path, form),) = requests
    assert (method, path) == ("POST", "/policies?verbose=true")
    documents = [json.loads(text) for name, text in form if name == "document"]
    assert documents == [{"kind": "Namespace"}, {"kind": "NetworkPolicy"}]
    assert ("author", "anna") in form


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


def test_why_adds_what_docker_knows_about_an_unknown_container(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy, "request_or_fail", Mock(side_effect=Failure("unknown")))
    monkeypatch.setattr(history, "why_unattached", lambda name, _fetch: "db is stopped" if name == "db" else "")
    with pytest.raises(Failure, match=r"^unknown\ndb is stopped$"):
        why(["web", "db:5432"])
