"""Presses Tab in real shells on a terminal, and checks which arguments the completed line passes to `weave`."""

import json
import os
import pty
import select
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from adapters.command.completion import run
from tests.support.waiting import eventually

pytestmark = pytest.mark.system
ROOT = Path(__file__).parents[4]
NICKNAME = "Ann's laptop; $(touch pwned) `touch pwned` >pwned *"
WEAVE = f"""#!{sys.executable}
import json, os, sys
from adapters.command import completion

if sys.argv[1] == "completion":
    completion._NAMES["peer"] = lambda: iter([{NICKNAME!r}])
    print(completion.run(sys.argv[2:]), end="")
else:
    with open("../called.new", "w") as file:
        json.dump(sys.argv[1:], file)
    os.rename("../called.new", "../called")
"""
"""The real completion beside one peer. Any other command only records its arguments."""
SHELLS = {
    "bash": (".bashrc", "PS1=ready\n"),
    "zsh": (".zshrc", "PS1=ready; autoload compinit; compinit -u\n"),
    "fish": (".config/fish/config.fish", "function fish_prompt; echo ready; end\n"),
}
"""The file that each shell reads at its start, and what precedes the script there."""


@pytest.fixture(params=SHELLS)
def completed(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[str], list[str]]]:
    """A function that types a line, Tab and Enter in a directory with one file. It returns the arguments."""
    shell, (startup, preamble) = request.param, SHELLS[request.param]
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    files = {startup: preamble + run([shell]), "bin/weave": WEAVE, "work/my file": ""}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "bin/weave").chmod(0o755)
    # Otherwise fish starts to parse all manual pages in the background.
    (tmp_path / ".local/share/fish/generated_completions").mkdir(parents=True)
    env = {
        "PATH": f"{tmp_path}/bin:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
        "HOME": str(tmp_path),
        "TERM": "vt100",
    }
    terminal, device = pty.openpty()
    streams = {"stdin": device, "stdout": device, "stderr": device}
    process = subprocess.Popen(("setsid", "--ctty", shell, "-i"), cwd=tmp_path / "work", env=env, **streams)

    def screen() -> bytes:
        return os.read(terminal, 65_536) if select.select([terminal], [], [], 0)[0] else b""

    def complete(line: str) -> list[str]:
        called = tmp_path / "called"
        called.unlink(missing_ok=True)
        eventually(lambda: b"ready" in screen(), "the prompt")
        os.write(terminal, f"{line}\t\r".encode())
        eventually(called.exists, f"the command of {line!r}")
        # Discard the echo, and ask for a new prompt.
        while screen():
            pass
        os.write(terminal, b"\r")
        return json.loads(called.read_text())

    yield complete
    process.kill()
    process.wait()
    os.close(terminal)
    os.close(device)
    assert not (tmp_path / "work/pwned").exists()


def test_tab_completes_words_and_quotes_the_names_of_other_hosts(completed: Callable[[str], list[str]]) -> None:
    assert completed("weave status con") == ["status", "connections"]
    assert completed("weave connect ") == ["connect", NICKNAME]


def test_tab_completes_a_file_where_the_help_names_one(completed: Callable[[str], list[str]], tmp_path: Path) -> None:
    for words in ("policy apply", "launch --password-file", "set --record", "invite --password-file", "import"):
        assert completed(f"weave {words} ") == [*words.split(), "my file"]
    assert completed("weave lab up ~/work/m") == ["lab", "up", f"{tmp_path}/work/my file"]
