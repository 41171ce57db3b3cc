"""Tests on which hosts an agent refuses to start, and how it adapts to the others. Fakes stand in for the kernel."""

from pathlib import Path

import pytest

from adapters.agent.part import StartError
from adapters.agent.wiring import host
from adapters.agent.wiring.host import adapted_to_host, check_host
from adapters.shared.journal_query import JOURNAL_FILE
from tests.unit.adapters.agent.host_settings import host_settings


@pytest.fixture(autouse=True)
def capable_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("missing_features", "why_no_guard", "why_no_esp", "overlapping_route", "narrowest_route"):
        monkeypatch.setattr(host, name, lambda *_, **__: "")
    monkeypatch.setattr(host, "has_ipv6", lambda: True)


def test_overlap_with_a_route_prevents_only_the_first_start_with_the_default_range(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert check_host(host_settings(tmp_path)) == ""
    monkeypatch.setattr(host, "overlapping_route", lambda *_, **__: "10.32.0.0/16")
    with pytest.raises(StartError, match="You must pick another range"):
        check_host(host_settings(tmp_path))
    assert check_host(host_settings(tmp_path, "--ipalloc-range=10.32.0.0/12")).endswith("on host: 10.32.0.0/16")
    (tmp_path / JOURNAL_FILE).touch()
    assert check_host(host_settings(tmp_path)).endswith("on host: 10.32.0.0/16")


@pytest.mark.parametrize(
    ("check", "result", "option", "message"),
    [
        ("why_no_guard", "no nftables", "--password=secret", "no nftables"),
        ("has_ipv6", False, "--ipalloc-range=fd00::/64", "IPv6 is disabled in this kernel"),
    ],
)
def test_missing_feature_prevents_the_start_only_if_an_option_needs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, check: str, result: object, option: str, message: str
) -> None:
    monkeypatch.setattr(host, check, lambda: result)
    assert check_host(host_settings(tmp_path)) == ""
    with pytest.raises(StartError, match=message):
        check_host(host_settings(tmp_path, option))


@pytest.mark.parametrize(
    ("underlay", "args", "expected"),
    [
        (9000, (), (8876, True)),
        (1300, ("--ipalloc-range=fd00::/64",), (1280, True)),
        (9000, ("--mtu=1400",), (1400, False)),
    ],
)
def test_mtu_follows_the_underlay_unless_it_is_set_or_too_small(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, underlay: int, args: tuple[str, ...], expected: tuple[int, bool]
) -> None:
    monkeypatch.setattr(host, "underlay_mtu", lambda *_, **__: underlay)
    adapted = adapted_to_host(host_settings(tmp_path, *args)).config
    assert (adapted.mtu, adapted.learns_mtu) == expected
