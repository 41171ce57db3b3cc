"""Tests `weave at` and `weave why` on a host whose agent is not running."""

from pathlib import Path

import pytest

from adapters.agent.__main__ import main
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.shared.agent_process import write_options
from tests.unit.core.playbook import ME


@pytest.mark.parametrize("args", [["at", "2023-11-14", "status", ""], ["why", "10.32.0.7"]])
def test_missing_history_is_reported_with_the_path_in_the_last_data_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], args: list[str]
) -> None:
    write_options(tmp_path, [f"--name={ME}", f"--data-dir={tmp_path / 'data'}"])
    assert main(args) == 1
    out, err = capsys.readouterr()
    assert (out, f"there is no history at {tmp_path / 'data' / HISTORY_FILE}" in err) == ("", True), err
