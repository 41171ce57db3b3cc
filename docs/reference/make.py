"""Generates the reference pages that are derived from the code: `python docs/reference/make.py`."""

from __future__ import annotations

import argparse
import ast
import os
import sys
from dataclasses import fields
from pathlib import Path
from unittest import mock

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
SIM = (
    "The exit status is 0 on success, 1 if a run failed or an argument or file was invalid, and 130 after Ctrl-C.\n"
    "A campaign writes one JSON object per seed, with the fields `seed`, `profile`, `hosts`, `proof` (the trace\n"
    "hash), `virtual_ms`, `cpu_ms`, `events`, `converged_ms`, `violation` (empty on success), and `marks`,\n"
    "`actions` and `outcomes` (counts by name)."
)
EXIT_STATUS = "0 on success, 1 on failure (with the reason on standard error), or 3 if launch finds a running agent."
RUNTIME_DIR = "selects the agent if several run on one machine."
SHELLS = """\
`weave status --json` prints the full report, and `weave status PART --json` prints one section of it.
`weave ps --json` prints a list of objects with the fields `Container`, `MAC` and `Addresses`.

| To install | Run |
|---|---|
| Bash completion (requires `bash-completion`) | `weave completion bash >/etc/bash_completion.d/weave` |
| Zsh completion | `weave completion zsh >/usr/local/share/zsh/site-functions/_weave` |
| Fish completion | `weave completion fish >/etc/fish/completions/weave.fish` |
| The man page | `install -Dm644 docs/reference/weave.1 /usr/local/share/man/man1/weave.1` |

Completion takes effect in new shells. It also completes container names and, for root, peer and service names."""
sys.path.insert(0, str(ROOT))


def facts() -> str:
    """Return `facts.md`."""
    from core.facts.types import KINDS

    described = _described(ROOT / "core" / "facts" / "types.py")
    lines = [
        "# Fact types",
        "",
        "This page lists each type of fact with its key and the fields of its body, which is a MessagePack map.",
        "The number in a type's name is its schema version. Hosts store and forward unknown types and fields.",
    ]
    for kind, shape in KINDS.items():
        title, notes = described[shape.__name__]
        lines += ["", f"## {kind}", "", title, "", "| Field | Type | Meaning |", "|---|---|---|"]
        lines += [f"| `{field.name}` | {field.type} | {notes[field.name]} |" for field in fields(shape)]
    return "\n".join(lines) + "\n"


def cli() -> str:
    """Return `cli.md`."""
    from adapters.command.help import USAGE
    from adapters.shared.options.settings import help_text
    from sim.cli import help_text as sim_help_text

    # Else the width of whose terminal this is would show.
    os.environ["COLUMNS"] = "100"
    with mock.patch.object(argparse.HelpFormatter, "_format_action_invocation", _option):
        launch, sim = help_text(), sim_help_text()
    return (
        f"# Command line\n\nExit status: {EXIT_STATUS}\n"
        f"`WEAVE_RUNTIME_DIR` (`/var/run/weave`): {RUNTIME_DIR}\n\n{SHELLS}\n\n"
        f"```\n{USAGE}```\n\n## Options of `launch` and `agent`\n\n```\n{launch}```\n"
        f"\n## `weave sim`\n\n{SIM}\n\n```\n{sim}```\n"
    )


def man() -> str:
    """Return `weave.1`, the manual page, in the language of man(7)."""
    from adapters.command.help import USAGE, VERBS
    from adapters.shared.options.settings import help_text
    from core.version import VERSION

    os.environ["COLUMNS"] = "80"
    with mock.patch.object(argparse.HelpFormatter, "_format_action_invocation", _option):
        launch = help_text().partition("options:\n")[2]
    verbs = "".join(
        f".TP\n.B {_roff(verb)}\n{_roff(about)}\n" + (f".br\nExample: {_roff(example)}\n" if example else "")
        for verb, (about, example) in VERBS.items()
    )
    return (
        f'.TH WEAVE 1 "" "weavenet {VERSION}" "User Commands"\n'
        ".SH NAME\nweave \\- connect containers on multiple hosts into one network\n"
        f".SH SYNOPSIS\n.nf\n{_roff(USAGE.removeprefix('Usage:').strip())}\n.fi\n"
        f".SH COMMANDS\n{verbs}"
        f".SH OPTIONS OF LAUNCH AND AGENT\n.nf\n{_roff(launch.rstrip())}\n.fi\n"
        f".SH EXIT STATUS\n{_roff(EXIT_STATUS)}\n"
        f".SH ENVIRONMENT\n.TP\n.B WEAVE_RUNTIME_DIR\n{_roff(RUNTIME_DIR)}\n"
    )


def _roff(text: str) -> str:
    """Return a text in which nothing is a request or an escape."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    escaped = "".join(sign if sign.isascii() else f"\\[u{ord(sign):04X}]" for sign in escaped)
    return "\n".join(f"\\&{line}" if line.startswith((".", "'")) else line for line in escaped.splitlines())


def _option(self: argparse.HelpFormatter, action: argparse.Action) -> str:
    """Return an option as Python 3.11 and 3.12 write it; newer ones name the value once for all names."""
    default = self._get_default_metavar_for_optional(action)
    if not action.option_strings:
        return self._metavar_formatter(action, self._get_default_metavar_for_positional(action))(1)[0]
    value = "" if action.nargs == 0 else f" {self._format_args(action, default)}"
    return ", ".join(f"{name}{value}" for name in action.option_strings)


def _described(path: Path) -> dict[str, tuple[str, dict[str, str]]]:
    """Return the docstring of each class and of its fields."""
    found = {}
    for node in ast.parse(path.read_text()).body:
        if not isinstance(node, ast.ClassDef):
            continue
        notes: dict[str, str] = {}
        last = ""
        for item in node.body:
            if isinstance(item, ast.AnnAssign) and isinstance(item.target, ast.Name):
                last = item.target.id
            elif isinstance(item, ast.Expr) and isinstance(item.value, ast.Constant) and last:
                notes[last] = " ".join(str(item.value.value).split())
        found[node.name] = (ast.get_docstring(node) or "", notes)
    return found


if __name__ == "__main__":
    (HERE / "facts.md").write_text(facts())
    (HERE / "cli.md").write_text(cli())
    (HERE / "weave.1").write_text(man())
