"""Compares `weave why` and the report of `weave policy apply` with real packets, under generated policies.

Under a policy, only the connections that work without any are tried, so a packet that does not arrive has been denied.
`SEEDS` and `FIRST_SEED` choose the rounds of `test_many_random_policies`.
"""

import json
import os
import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import product

import pytest
from dnslib import DNSRecord

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.docker.versions.policy_lab import (
    PolicyLab,
    policy_lab,
)
from tests.docker.versions.why import claims
from tests.docker.versions.why.attached import PROJECT, candidates, join_group, start_containers
from tests.docker.versions.why.neighbours import behind_proxy, in_nested_subnet
from tests.docker.versions.why.placements import project_candidates, start_project
from tests.docker.versions.why.policies import Policy, closed_project, random_policies

pytestmark = [pytest.mark.nightly("test_policy_coverage.py guards the packets themselves"), requirements]
ROUNDS, THREADS = 12, 96
UNPROXIED = "--userland-proxy=false"
KINDS = (
    "container",
    "IPv6",
    "host",
    "outside",
    "neighbour",
    "published",
    "named",
    "export",
    "kept",
    "import",
    "multicast",
    "service",
    "internet",
    "shared",
    "nested",
    "overlapping",
)


@pytest.fixture(
    scope="module",
    params=[
        *NEWEST_AND_NIGHTLY_OLDER,
        *(
            pytest.param(f"{docker}-unproxied", marks=pytest.mark.nightly("Docker without its userland proxy"))
            for docker in ("installed", "newest")
        ),
    ],
)
def lab(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PolicyLab]:
    docker, _, mode = request.param.partition("-")
    options = (UNPROXIED,) if mode else ()
    ranges = "--ipalloc-range=10.32.0.0/12,fd00:10:32::/64"
    with policy_lab(docker, tmp_path_factory.mktemp("why"), ranges, dockerd_options=options) as lab:
        yield lab


@pytest.fixture(scope="module")
def without_policies(lab: PolicyLab) -> claims.Arrivals:
    """All connections, and whether each works."""
    containers = start_containers(lab)
    connections = list(candidates(lab, containers))
    connections += project_candidates(lab, start_project(lab))
    join_group(lab)
    connections += behind_proxy(lab)
    connections += in_nested_subnet(lab, outer=containers[0])
    return send(lab, dict.fromkeys(connections, True))


@pytest.fixture
def rounds(lab: PolicyLab, without_policies: claims.Arrivals) -> Iterator[Rounds]:
    yield Rounds(lab, {connection: True for connection, works in without_policies.items() if works})
    lab.enforce()


def send(lab: PolicyLab, expected: claims.Arrivals) -> claims.Arrivals:
    """Try connections. The expectation only chooses how long to wait."""
    with ThreadPoolExecutor(THREADS) as pool:
        arrived = pool.map(lambda connection: connection.arrives(lab, is_expected=expected[connection]), expected)
        return dict(zip(expected, arrived, strict=True))


@dataclass(slots=True)
class Rounds:
    lab: PolicyLab
    arrivals: claims.Arrivals
    """Under the current policies."""

    def play(self, policies: Sequence[Policy]) -> tuple[str, str]:
        """Apply a file of policies, check all claims about it, and return its report and its warnings."""
        host, file = self.lab.hosts[0], "\n---\n".join(map(json.dumps, policies))
        dry_run = host.try_run("weave", "policy", "apply", "--dry-run", "-", data=file.encode())
        assert dry_run.returncode == 0, dry_run.stderr
        resolving = self._resolving()
        warnings = self.lab.enforce(*policies)
        answers = {connection: connection.why(host) for connection in self.arrivals}
        expected = {connection: not answer.startswith(claims.CLOSED) for connection, answer in answers.items()}
        before, self.arrivals = self.arrivals, send(self.lab, expected)
        if UNPROXIED in host.dockerd_options:
            # These answers say that their verdict holds only with the proxy.
            answers = {key: answer for key, answer in answers.items() if "with 'userland-proxy: false'" not in answer}
        wrong = [
            *claims.wrong_verdicts(answers, self.arrivals, file),
            *claims.wrong_dependencies(host("weave", "why", PROJECT), self.arrivals, file),
            *claims.wrong_changes(dry_run.stdout, before, self.arrivals),
            *claims.wrong_lookups(dry_run.stdout, resolving, self._resolving()),
        ]
        assert not wrong, "\n".join((*wrong, file, dry_run.stdout))
        return dry_run.stdout, warnings

    def _resolving(self) -> dict[str, bool]:
        """Return whether each attached container resolves an external name."""
        clients = {connection.client for connection in self.arrivals if connection.kind == "multicast"}
        results = {}
        for client in clients:
            with client.namespace.open_socket(socket.SOCK_DGRAM) as sock:
                sock.sendto(DNSRecord.question("outside.example").pack(), ("169.254.53.53", 53))
                results[client.name] = bool(DNSRecord.parse(sock.recv(512)).rr)
        return results


def test_without_policies_why_knows_what_docker_connects(lab: PolicyLab, without_policies: claims.Arrivals) -> None:
    answers = {connection: connection.why(lab.hosts[0]) for connection in without_policies}
    working = {connection: answer for connection, answer in answers.items() if without_policies[connection]}
    wrong = list(claims.wrong_verdicts(working, without_policies, ""))
    for connection, answer in answers.items():
        # For other kinds, "allowed" does not claim that an address has a server.
        has_server = connection.kind in ("service", "internet", "isolated")
        if has_server and connection not in working and answer.startswith("allowed"):
            wrong.append(f"{connection.kind} cannot work, but:\n{answer}")
    assert not wrong, "\n".join(wrong)


def test_overlapping_subnets_connect_only_if_each_contains_the_other_address(without_policies: claims.Arrivals) -> None:
    """The rounds omit what fails without policies, so they would not notice if these connections never worked."""
    results = {(connection.kind, works) for connection, works in without_policies.items()}
    assert ("overlapping", True) in results
    assert ("overlapping", False) not in results
    assert ("isolated", True) not in results


def test_project_is_closed_and_partly_opened_again(rounds: Rounds) -> None:
    report, warnings = rounds.play(closed_project())
    assert "edge/traefik to blog/web (2)" in report.partition(claims.CUTS)[2]
    assert report.partition(claims.CUTS)[2].startswith(warnings.partition(claims.CUTS)[2] or "no cuts in a pipe")
    for output in (report, warnings):
        assert not list(claims.unnamed_services(output, rounds.arrivals)), output
    report, _ = rounds.play(random_policies(0))
    assert claims.OPENS in report


@pytest.mark.nightly("many random rounds")
def test_many_random_policies(rounds: Rounds) -> None:
    seen: set[tuple[str, bool]] = set()
    first, count = int(os.environ.get("FIRST_SEED", 1)), int(os.environ.get("SEEDS", ROUNDS))
    for seed in range(first, first + count):
        rounds.play(random_policies(seed))
        seen.update((connection.kind, has_arrived) for connection, has_arrived in rounds.arrivals.items())
    if (first, count) == (1, ROUNDS):
        assert seen == set(product(KINDS, (True, False))), "the usual seeds allow and deny every kind"
