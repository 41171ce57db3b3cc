"""Checks that the Weave Net compatibility tables in `docs/reference/parity.md` match the commands and options."""

import re
from collections.abc import Iterator
from pathlib import Path

from adapters.command import cli
from adapters.command.arguments import Arguments
from adapters.command.help import usage_of
from adapters.command.table import COMMANDS
from adapters.shared.options.go_flags import REFUSED_FLAGS, REFUSED_VALUES
from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError

PARITY = Path(__file__).parents[3] / "docs" / "reference" / "parity.md"
STATUSES = ("same", "differs", "refused", "ignored")


def rows(title: str) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the names in each row of a section, and the row's compatibility status."""
    section = PARITY.read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    for line in section.splitlines():
        cells = [cell.strip() for cell in line.strip("|").split("|")]
        if len(cells) == 3 and cells[0].startswith("`"):
            assert cells[1] in STATUSES, line
            yield tuple(re.findall("`([^`]+)`", cells[0])), cells[1]


def test_rows_marked_same_have_no_note() -> None:
    """A note describes a difference, so its row needs another status."""
    assert re.findall(r"^.*\| same \| [^|]+\|$", PARITY.read_text().partition("\n## Commands\n")[2], re.M) == []


def test_command_table_matches_the_implemented_and_removed_commands() -> None:
    listed = {name: status for names, status in rows("Commands") for name in names}
    assert set(cli.REMOVED) <= set(listed)
    for name, status in listed.items():
        known = name in COMMANDS or name in cli.REMOVED or name in ("help", "--help", "--local")
        assert known, f"{name}: {status}"
    new = re.search("^New: (.*)\\.$", PARITY.read_text(), re.M)
    assert new is not None
    named = {text.split()[0] for text in re.findall("`([^`]+)`", new[1])}
    assert set(COMMANDS) - set(listed) == named, "parity.md must list every command"


def test_command_options_in_the_table_are_accepted_and_appear_in_the_usage() -> None:
    listed = [name.split() for names, _ in rows("Options of commands") for name in names]
    flags = [argv[1] for argv in listed if argv[0] == "attach"]
    for flag in flags:
        Arguments("attach", [flag, *(["a:10.0.0.1"] if flag == "--add-host" else []), "container"])
    for verb, option in (argv for argv in listed if argv[1].startswith("-")):
        assert f"[{option}" in usage_of(verb), (verb, option)


def test_launch_options_are_recognised_or_refused_as_the_table_states() -> None:
    listed = {name: status for names, status in rows("Options of `launch`") for name in names}
    refused = {f"--{name}" for name in (*REFUSED_FLAGS, *REFUSED_VALUES)}
    assert {name for name, status in listed.items() if status == "refused"} == refused
    unknown = [name for name in sorted(set(listed) - refused - {"--password"}) if "unrecognized" in parse_error(name)]
    assert unknown == []


def parse_error(option: str) -> str:
    """Return the error from parsing an option with a dummy value. The caller ignores errors about the value itself."""
    try:
        parse(("--name=::1", option, "1"), {})
    except SettingsError as error:
        return str(error)
    return ""
