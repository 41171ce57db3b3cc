"""Generates the reference pages that are derived from the code: `python docs/reference/make.py`."""

import os
import re
import sys
import textwrap
from collections.abc import Callable, Mapping
from pathlib import Path
from unittest import mock

import yaml

from adapters.agent.http.metrics import reference_page
from adapters.command.help import description_of, options_of, synopsis_of
from adapters.command.table import COMMANDS, GROUPS, PLACEHOLDERS
from adapters.shared.options.settings import help_text
from adapters.tools.lab.command import help_text as lab_help_text
from core.facts.recovery import RULES
from core.facts.types import KINDS
from core.version import VERSION
from sim.cli import help_text as sim_help_text

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
SIM = (
    "The exit status is 0 on success, 1 if a run failed or an argument or file was invalid, and 130 after Ctrl-C.\n"
    "A campaign writes one JSON object per seed, with the fields `seed`, `profile`, `hosts`, `proof` (the trace\n"
    "hash), `virtual_ms`, `cpu_ms`, `events`, `converged_ms`, `violation` (empty on success), `marks`,\n"
    "`actions` and `outcomes` (counts by name), and `partition_probes` (checks of connectivity during a partition)."
)
EXIT_STATUS = "0 on success, 1 on failure (with the reason on standard error), or 3 if launch finds a running agent."
ENVIRONMENT = {
    "WEAVE_RUNTIME_DIR": "selects the agent if several run on one machine (/var/run/weave).",
    "WEAVE_HTTP_ADDR": "the default of --http-addr. Commands without root query the agent at this address.",
    "WEAVE_PORT, WEAVE_MTU, WEAVE_STATUS_ADDR, WEAVE_NO_FASTDP": "the defaults of the options with the same names.",
}
WITHOUT_ROOT = (
    "Without root, `status`, `ls`, `ps`, `report`, `dns-lookup`, `service ls`, `policy ls`, `policy drops` and `why`\n"
    "use the agent's read-only HTTP port. For scripts, see [Stable interfaces](stability.md)."
)
SHELLS = """\
| To install | Run |
|---|---|
| Bash completion (requires `bash-completion`) | `weave completion bash >/etc/bash_completion.d/weave` |
| Zsh completion | `weave completion zsh >/usr/local/share/zsh/site-functions/_weave` |
| Fish completion | `weave completion fish >/etc/fish/completions/weave.fish` |
| The man page | `install -Dm644 docs/reference/weave.1 /usr/local/share/man/man1/weave.1` |

Completion takes effect in new shells. It also completes container and service names and, for root, peer names."""
sys.path.insert(0, str(ROOT))


def facts() -> str:
    """Return `facts.md`."""
    lines = [
        "# Fact types",
        "",
        "`core/facts/types.py` defines each type of fact, with its key and its fields. A fact's body is a MessagePack",
        "map. The number in a type's name is its schema version. Hosts store and forward unknown types and fields.",
    ]
    return "\n".join((*lines, "", *_fact_recovery())) + "\n"


def _fact_recovery() -> list[str]:
    lines = [
        "## Recovery",
        "",
        "After a [lost or restored journal](../explanation/crdt.md#recovery), only these types lose something:",
        "",
        "| Type | What a restore loses |",
        "|---|---|",
    ]
    return lines + [f"| `{kind}` | {RULES[shape].loss} |" for kind, shape in KINDS.items() if RULES[shape].loss]


def cli() -> str:
    """Return `cli.md`."""
    lines = ["# The weave command line", "", "| Group | Commands |", "|---|---|"]
    for title, group in GROUPS.items():
        lines.append(f"| {title} | {', '.join(f'[`{verb}`](#weave-{verb})' for verb in group)} |")
    lines += ["", f"Exit status: {EXIT_STATUS}", "", WITHOUT_ROOT, "", "| Variable | Meaning |", "|---|---|"]
    lines += [f"| `{name}` | {text[0].upper()}{text[1:-1]} |" for name, text in ENVIRONMENT.items()]
    lines += ["", "Defaults are in parentheses. The usage lines contain these placeholders:", "", "```"]
    lines += [*(f"{name:<11} = {meaning}" for name, meaning in PLACEHOLDERS.items()), "```"]
    for title, group in GROUPS.items():
        lines += ["", f"## {title}", *(f"\n{_section(verb)}" for verb in group)]
    lines += ["", "## Options of `launch` and `agent`", "", f"```\n{_launch_options(100)}```"]
    return "\n".join(lines) + "\n"


def _section(verb: str) -> str:
    """Return a command's section of `cli.md`."""
    description = re.sub(r"(?<!\w)'([^']+)'|(<\w+>)", lambda match: f"`{match[1] or match[2]}`", description_of(verb))
    parsers = {"lab": lab_help_text, "sim": sim_help_text}
    if verb in parsers:
        usage = _without_repeated_options(_from_argparse(parsers[verb], 100))
    else:
        usage = f"{synopsis_of(verb)}\n{options_of(verb)}"
    example = COMMANDS[verb].example
    see_options = "See [the options](#options-of-launch-and-agent)."
    more = {"launch": see_options, "agent": see_options, "completion": SHELLS, "sim": SIM}
    parts = (
        f"### `weave {verb}`",
        textwrap.fill(description, 120),
        f"```\n{usage.rstrip()}\n```",
        f"Example: `{example}`" if example != f"weave {verb}" else None,
        more.get(verb),
    )
    return "\n\n".join(filter(None, parts))


def _without_repeated_options(usage: str) -> str:
    """Keep only the first description of an option that several subcommands share. Their usage lines still name it."""
    option = re.compile(r"^  -.*\n(?: {6,}\S.*\n)*", re.MULTILINE)
    described: list[list[str]] = []

    def only_first(match: re.Match[str]) -> str:
        described.append(words := match[0].split())
        return match[0] if described.count(words) == 1 else ""

    return re.sub(r"\noptions:\n(?!  )", "", option.sub(only_first, usage))


def metrics() -> str:
    """Return `metrics.md`."""
    return reference_page()


def http() -> str:
    """Return `http.md`, an overview of `openapi.yaml`. Routes with the same summary share a row."""
    spec = yaml.safe_load((HERE / "openapi.yaml").read_text())
    rows: dict[str, list[str]] = {}
    for path, item in spec["paths"].items():
        rows.setdefault(f"{item['get']['summary']} | {', '.join(item['get'].get('tags', ()))}", []).append(f"`{path}`")
    lines = [
        f"# {spec['info']['title']}",
        "",
        spec["info"]["description"],
        "| Route | Returns | Tag |",
        "|---|---|---|",
    ]
    lines += (f"| {', '.join(paths)} | {cells} |" for cells, paths in rows.items())
    health = spec["paths"]["/healthz"]["get"]
    lines += ["", "## `/healthz`", "", health["description"].rstrip()]
    for title, entries in (
        ("Parameter", {parameter["name"]: parameter for parameter in health["parameters"]}),
        ("Status", health["responses"]),
        ("Field", spec["components"]["schemas"]["Health"]["properties"]),
    ):
        lines += ["", f"| {title} | Meaning |", "|---|---|"]
        lines += (f"| `{name}` | {entry['description']} |" for name, entry in entries.items())
    return "\n".join(lines) + "\n"


def man() -> str:
    """Return `weave.1`, the manual page, in the language of man(7)."""
    commands = ""
    for title, group in GROUPS.items():
        commands += f".SH {title.upper()}\n"
        for verb, command in group.items():
            commands += (
                f".SS weave {_roff(verb)}\n{_roff(description_of(verb))}\n.PP\n{_roff(synopsis_of(verb), '.br')}\n"
            )
            commands += f"{_tagged(command.options)}.PP\nExample: {_roff(command.example)}\n"
    return (
        f'.TH WEAVE 1 "" "weavenet {VERSION}" "User Commands"\n'
        ".SH NAME\nweave \\- connect containers on multiple hosts into one network\n"
        f".SH SYNOPSIS\nweave <command> [<argument> ...]\n{commands}.SH PLACEHOLDERS\n{_tagged(PLACEHOLDERS)}"
        f".SH OPTIONS OF LAUNCH AND AGENT\n.nf\n{_roff(_launch_options(80))}\n.fi\n"
        f".SH EXIT STATUS\n{_roff(EXIT_STATUS)}\n"
        f".SH ENVIRONMENT\n{_tagged(ENVIRONMENT)}"
    )


def _launch_options(columns: int) -> str:
    return _from_argparse(help_text, columns).partition("options:\n")[2]


def _from_argparse(help_text: Callable[[], str], columns: int) -> str:
    """Return a help text that does not depend on the terminal's width."""
    with mock.patch.dict(os.environ, COLUMNS=str(columns)):
        return help_text()


def _tagged(meanings: Mapping[str, str]) -> str:
    return "".join(f".TP\n.B {_roff(name)}\n{_roff(meaning)}\n" for name, meaning in meanings.items())


def _roff(text: str, between_lines: str = "") -> str:
    """Return a text in which nothing is a request or an escape, optionally with a request between its lines."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-")
    escaped = "".join(sign if sign.isascii() else f"\\[u{ord(sign):04X}]" for sign in escaped)
    separator = f"\n{between_lines}\n" if between_lines else "\n"
    return separator.join(f"\\&{line}" if line.startswith((".", "'")) else line for line in escaped.splitlines())


if __name__ == "__main__":
    (HERE / "facts.md").write_text(facts())
    (HERE / "cli.md").write_text(cli())
    (HERE / "metrics.md").write_text(metrics())
    (HERE / "http.md").write_text(http())
    (HERE / "weave.1").write_text(man())
