"""Tests `weave policy apply` with a real agent: large files and terminal output. The policies select no container."""

import json
from pathlib import Path

from tests.runtimes.cni_world import CniHost
from tests.support.timeouts import TIMEOUT_S

COUNT = 300


def large_file(directory: Path, namespace: str) -> str:
    """Write policies of 600 KB."""
    selector = {"matchLabels": {f"{'k' * 200}.example/{number}": "v" * 60 for number in range(7)}}
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "spec": {"podSelector": selector}}
    policies = ({**head, "metadata": {"name": f"p{number}", "namespace": namespace}} for number in range(COUNT))
    (directory / namespace).write_text("\n---\n".join(map(json.dumps, policies)))
    return str(directory / namespace)


def test_large_policy_files_are_applied_until_the_hosts_limit_is_reached(host: CniHost, tmp_path: Path) -> None:
    first = large_file(tmp_path, "first")
    assert host.run("A", "weave", "policy", "apply", first) == ""
    refused = host.lab.run("A", "weave", "policy", "apply", large_file(tmp_path, "second"), timeout_s=TIMEOUT_S)
    assert f"no room for {COUNT} policies" in refused.stderr
    *notes, result = host.run("A", "script", "-qec", f"weave policy apply {first}", "/dev/null").splitlines()
    assert {note.split()[-1] for note in notes[:COUNT]} == {"unchanged"}
    assert len(notes[COUNT:]) < COUNT, "the report and its warnings are bounded"
    assert result == "enforced on 1 of 1 hosts"
    host.run("A", "weave", "policy", "rm", *(f"first/p{number}" for number in range(COUNT)))
