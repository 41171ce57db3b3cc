"""Tests that `make demo-sim` tells what the simulated hosts really do, with no more than `setup.sh sim` installs."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from demo import simulation


def test_hosts_diverge_during_the_partition_and_agree_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(simulation, "BUILD", tmp_path)
    assert simulation.main() == 0
    rows = re.findall(r"knows (.*)", capsys.readouterr().out)
    names = [" ".join(re.findall(r"(\w+) at 10\.32\.0\.\d+", row)) for row in rows]
    assert names == [*["web"] * 3, "web shop", "web shop", "web mail", *["web shop mail"] * 3]
    assert "<svg" in (tmp_path / simulation.TIMELINE).read_text()


def test_only_two_libraries_are_imported() -> None:
    code = (
        "import sys; before = set(sys.modules); import demo.simulation; "
        "files = {name: getattr(module, '__file__', '') or '' for name, module in sys.modules.items()}; "
        "print(*{name.split('.')[0] for name in files.keys() - before if 'site-packages' in files[name]})"
    )
    imported = subprocess.check_output((sys.executable, "-c", code), cwd=Path(__file__).parents[3], text=True)
    assert sorted(imported.split()) == ["msgpack", "sortedcontainers"]
