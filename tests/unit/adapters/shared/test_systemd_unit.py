"""Tests how the output of `systemctl show` is interpreted. `tests/docker` uses a real systemd."""

import subprocess
from pathlib import Path

import pytest

from adapters.shared import systemd_unit
from adapters.shared.systemd_unit import Unit, has_other_environment, state

FILE = "/etc/systemd/system/weave.service"
SHIPPED_UNIT = {
    "LoadState": "loaded",
    "FragmentPath": FILE,
    "UnitFileState": "enabled",
    "ExecStart": "{ path=/usr/bin/weave ; argv[]=/usr/bin/weave agent $WEAVE_ARGS ; ignore_errors=no }",
    "Environment": "",
    "EnvironmentFiles": "/etc/default/weave (ignore_errors=yes)",
}


def show(monkeypatch: pytest.MonkeyPatch, **changes: str) -> None:
    text = "".join(f"{name}={value}\n" for name, value in {**SHIPPED_UNIT, **changes}.items())
    monkeypatch.setattr(systemd_unit, "systemctl", lambda *args: subprocess.CompletedProcess(args, 0, text, ""))


@pytest.mark.parametrize(
    ("properties", "is_starting", "is_inactive"),
    [
        ({"ActiveState": "active"}, False, False),
        ({"ActiveState": "activating", "SubState": "start"}, True, False),
        ({"ActiveState": "activating", "SubState": "auto-restart"}, False, True),
        ({"ActiveState": "inactive", "Job": "42"}, True, False),
        ({"ActiveState": "failed", "Job": ""}, False, True),
    ],
)
def test_queued_job_counts_as_starting_but_the_pause_after_a_crash_does_not(
    monkeypatch: pytest.MonkeyPatch, properties: dict[str, str], is_starting: bool, is_inactive: bool
) -> None:
    show(monkeypatch, **properties)
    assert state() == Unit(FILE, True, is_starting, is_inactive, 0)


@pytest.mark.parametrize("properties", [{"LoadState": "masked"}, {"ExecStart": "{ argv[]=/usr/bin/weave launch ; }"}])
def test_masked_unit_or_a_users_unit_of_the_same_name_is_not_ours(
    monkeypatch: pytest.MonkeyPatch, properties: dict[str, str]
) -> None:
    show(monkeypatch, **properties)
    assert state() is None


def test_host_without_systemctl_has_no_unit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert state() is None


@pytest.mark.parametrize(
    ("properties", "expected"),
    [
        ({"Environment": "LANG=C"}, False),
        ({"Environment": "WEAVE_PASSWORD=secret"}, True),
        ({"EnvironmentFiles": "/etc/secrets (ignore_errors=no)"}, True),
        ({"ExecStart": "{ argv[]=/usr/bin/weave agent --password-file /p ; }"}, True),
    ],
)
def test_drop_in_that_may_supply_a_password_is_detected(
    monkeypatch: pytest.MonkeyPatch, properties: dict[str, str], expected: bool
) -> None:
    show(monkeypatch, **properties)
    assert has_other_environment() == expected
