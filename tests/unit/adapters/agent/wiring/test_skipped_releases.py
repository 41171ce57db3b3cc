"""Tests when an earlier check still vouches for the kernel objects. `tests/kernel/agents` has real old agents."""

import os
from pathlib import Path

import pytest

from adapters.agent.wiring import skipped_releases
from adapters.agent.wiring.skipped_releases import CHECKED, check_kernel_objects, record_check
from adapters.shared.agent_process import write_options
from adapters.shared.command_line import Failure
from adapters.shared.options.settings import Settings
from core.facts.types import PeerRecord
from tests.unit.adapters.agent.host_settings import host_settings


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """The settings of a host that has a journal of 0.17.0 and an overlay, and whose last agent has passed the check."""
    monkeypatch.setattr(skipped_releases, "own_record", lambda *_: PeerRecord("a", "0.17.0", 6783, 0))
    monkeypatch.setattr(skipped_releases, "_has_overlay", lambda _: True)
    write_options(tmp_path, [])
    record_check(tmp_path)
    return host_settings(tmp_path)


def test_old_journal_opens_if_the_last_agent_has_passed_the_check(settings: Settings) -> None:
    check_kernel_objects(settings)


def test_check_no_longer_counts_once_another_agent_has_saved_its_options(settings: Settings) -> None:
    checked = settings.runtime / CHECKED
    earlier_s = checked.stat().st_mtime - 60
    os.utime(checked, (earlier_s, earlier_s))
    with pytest.raises(Failure, match=r"that 0\.17\.0 has left in the kernel"):
        check_kernel_objects(settings)
