"""Tests the table of `weave policy`."""

from dataclasses import replace

import pytest

from adapters.agent.http.policy_text import notes_text, policies_text
from core.policy.status import OnePolicy, PolicyStatus
from tests.unit.adapters.agent.http.sample_hosts import snapshot
from tests.unit.core.views.policy_report.shop import Shop, protecting

POLICY = OnePolicy("shop/deny", "NetworkPolicy", 1, "", "anna", 1_700_000_000_000, '{"spec": {}}')


def lines(*policies: OnePolicy, unlabelled: tuple[str, ...] = (), problem: str = "") -> list[str]:
    return policies_text(replace(snapshot(), policy=PolicyStatus(policies, unlabelled, 3, 2, problem))).splitlines()


def test_columns_are_aligned_and_a_problem_follows_its_policy() -> None:
    assert lines(replace(POLICY, name="a", containers=2, problem="unknown field"), POLICY) == [
        "POLICY     KIND           LOCAL MATCHES  ENFORCED ON   SINCE (UTC)          BY",
        "a          NetworkPolicy  2 containers   2 of 3 hosts  2023-11-14 22:13:20  anna",
        "  ! stricter than written: unknown field",
        "shop/deny  NetworkPolicy  1 container    2 of 3 hosts  2023-11-14 22:13:20  anna",
    ]


def test_without_policies_only_a_kernel_failure_is_shown() -> None:
    assert lines(unlabelled=("web",)) == []
    assert lines(problem="map is full")[-1].endswith("the kernel rejected an update: map is full")


@pytest.mark.parametrize(
    ("containers", "end"), [("abcde", ": a, b, c, d, e"), ("abcdefg", ": a, b, c, d, e and 2 more")]
)
def test_at_most_five_unlabelled_containers_are_named(containers: str, end: str) -> None:
    assert lines(POLICY, unlabelled=tuple(containers))[-1].endswith(end)


def test_author_on_another_host_cannot_inject_a_line() -> None:
    assert lines(replace(POLICY, author="a\nb"))[-1].endswith("  a?b")


def test_a_note_names_the_hosts_that_the_table_does_not_count() -> None:
    shop = Shop()
    shop.apply(protecting("db"))
    shop.wait(5)
    assert notes_text(shop.snapshot()) == ""
    shop.disconnect()
    assert notes_text(shop.snapshot()).endswith("do not count as enforcing the policies: home (unreachable)\n")
