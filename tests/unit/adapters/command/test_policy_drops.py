"""`weave policy drops` prints the latest drops, or those that concern one name."""

import pytest

from adapters.command import policy

LINES = [
    f"{age} s ago: 10.32.0.{age} to shop/web-{age} on 80/tcp, 1 packet: ingress not allowed by shop/closed\n"
    for age in range(200)
]


@pytest.fixture(autouse=True)
def agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy, "request_or_fail", lambda *_: "".join(LINES))
    monkeypatch.setattr(policy, "send_request_raw", lambda _, path: "web-3\nweb-7\n" if path.endswith("=web") else "")


def test_only_the_latest_drops_are_printed_unless_all_are_requested() -> None:
    *shown, last = policy.policy(["drops"]).splitlines(keepends=True)
    assert shown == LINES[:50]
    assert last.startswith("150 older lines are not shown")
    assert policy.policy(["drops", "--all"]) == "".join(LINES)


@pytest.mark.parametrize("name", ["web-19", "shop/web-19", "10.32.0.19"])
def test_a_name_selects_whole_words(name: str) -> None:
    assert policy.policy(["drops", name]) == LINES[19]


@pytest.mark.parametrize("name", ["shop", "closed"])
def test_a_namespace_or_a_policy_selects_its_drops(name: str) -> None:
    assert policy.policy(["drops", name, "--all"]) == "".join(LINES)


def test_a_service_selects_the_drops_of_its_replicas() -> None:
    assert policy.policy(["drops", "web"]) == LINES[3] + LINES[7]
