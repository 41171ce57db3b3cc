"""Formats `weave help`: the list of all commands, and the usage, options and example of each.

It is imported only for help and usage errors, because `weave` must start quickly. `table.py` has the texts.
"""

import textwrap
from collections.abc import Mapping

from adapters.command.table import COMMANDS, GROUPS, PLACEHOLDERS, RARE

WIDTH = 100
NAME_WIDTH_MAX = 24
"""The description of a longer option starts on the next line."""


def overview(*, is_complete: bool = False) -> str:
    """Return the text of `weave help`: one line for each command, by default without the `RARE` ones."""
    shown = {title: [verb for verb in group if is_complete or verb not in RARE] for title, group in GROUPS.items()}
    width = max(map(len, COMMANDS))
    groups = (
        f"{title}:\n" + "".join(f"  {verb:<{width}}  {COMMANDS[verb].summary}\n" for verb in verbs)
        for title, verbs in shown.items()
        if verbs
    )
    more = "" if is_complete else "All commands:       weave help --all adds those for testing, and legacy ones\n"
    return "\n".join(
        (
            "Usage: weave <command> [<argument> ...]\n",
            "weave connects containers on many hosts into one network.\n",
            *groups,
            "Get started:        weave launch --secure; weave compose-up, or docker run --net=weave ...\n"
            f"Help on a command:  weave help <command>\n{more}",
        )
    )


def help_of(verb: str) -> str:
    """Return the text of `weave help VERB`."""
    options = options_of(verb)
    return framed(verb, usage_of(verb) + (f"\nOptions:\n\n{options}" if options else ""))


def framed(verb: str, usage: str) -> str:
    """Return a command's usage between its description and its example."""
    return f"{textwrap.fill(description_of(verb), WIDTH)}\n\n{usage}\nExample:\n\n{COMMANDS[verb].example}\n"


def description_of(verb: str) -> str:
    """Return a command's summary and details as one paragraph."""
    return f"{COMMANDS[verb].summary}. {COMMANDS[verb].details}".rstrip()


def usage_of(verb: str) -> str:
    """Return a command's synopsis, with the meaning of its placeholders."""
    synopsis = synopsis_of(verb)
    used = [name for name in PLACEHOLDERS if name in synopsis]
    width = max(map(len, used), default=0)
    meanings = "\n      ".join(f"{name:<{width}} = {PLACEHOLDERS[name]}" for name in used)
    return f"Usage:\n\n{synopsis}" + (f"\nwhere {meanings}\n" if used else "")


def synopsis_of(verb: str) -> str:
    """Return a line for each form of a command."""
    name = f"weave {verb}"
    lines = (f"{' ' * len(name)}{form}" if form.startswith(" ") else f"{name} {form}" for form in COMMANDS[verb].usage)
    return "".join(f"{line.rstrip()}\n" for line in lines)


def options_of(verb: str) -> str:
    """Return a command's options and subcommands with their meanings, in two columns; empty if it has none."""
    options: Mapping[str, str] = COMMANDS[verb].options
    width = max((len(name) for name in options if len(name) <= NAME_WIDTH_MAX), default=0)
    indent, text = " " * (width + 4), ""
    for name, meaning in options.items():
        lines = textwrap.fill(meaning, WIDTH, initial_indent=indent, subsequent_indent=indent, break_on_hyphens=False)
        text += f"  {name}\n{lines}\n" if len(name) > width else f"  {name:<{width}}  {lines.lstrip()}\n"
    return text
