"""Tests which files a reset and a change of cluster remove. Fakes stand in for the kernel."""

import contextlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.runtimes.cni.install import READY
from adapters.agent.storage.journal import HISTORY_FILE, Journal
from adapters.agent.storage.journal_file import JournalError
from adapters.agent.wiring import cleanup, leftovers
from adapters.agent.wiring.cleanup import discard_cluster, reset
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options.settings import Settings
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.core.playbook import ME


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """The settings of a host that has run before."""
    kernel = SimpleNamespace(**dict.fromkeys(("remove", "remove_all", "set_down", "close"), lambda: None))
    for module, name in ((leftovers, "tap"), (leftovers, "dns_redirect"), (cleanup, "published_ports")):
        monkeypatch.setattr(module, name, kernel)
    monkeypatch.setattr(cleanup, "KernelDriver", lambda *_, **__: kernel)
    for name in (
        HISTORY_FILE,
        f"{HISTORY_FILE}-wal",
        f"{JOURNAL_FILE}.corrupt-1",
        READY,
        "plugin.json",
        "key",
        "notes",
    ):
        (tmp_path / name).touch()
    return host_settings(tmp_path)


def files(settings: Settings) -> list[str]:
    """Return the files except the journal's lock, which is held while the others are removed."""
    return sorted(file.name for file in settings.data.iterdir() if file.suffix != ".lock")


def test_reset_leaves_only_files_that_are_not_ours(settings: Settings) -> None:
    reset(settings)
    assert files(settings) == ["notes"]


def test_node_of_another_cluster_loses_its_state_but_keeps_its_configuration(settings: Settings) -> None:
    discard_cluster(settings)
    assert files(settings) == ["key", "notes", "plugin.json"]


def test_nothing_is_removed_while_an_agent_has_the_journal(settings: Settings) -> None:
    journal, _ = Journal.open(settings.data / JOURNAL_FILE, ME, post=lambda *_: None)
    with contextlib.closing(journal):
        before = files(settings)
        with pytest.raises(JournalError):
            reset(settings)
        assert files(settings) == before
