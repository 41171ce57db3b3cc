"""The command `weave completion`: prints a completion script for a shell.

At each Tab the shell runs `weave completion --words WORD ...`, which prints the words that may follow. Commands and
options come from the table that `weave help` prints, so there is no second list. Requests for the names of containers,
peers and services have a short timeout, because the user waits for them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from adapters.command.common import UsageError, control_socket
from adapters.command.help import VERBS, usage_of
from adapters.shared.agent_client import AgentError, ask

NAMES_TIMEOUT_S = 1.0
"""For the agent's answer."""
NAMESPACES = Path("/run/netns")
ASK = "--words"
BASH = """\
# Tab completion of weave for bash. Try it: source <(weave completion bash)
_weave() {
    local line
    COMPREPLY=()
    while IFS= read -r line; do
        COMPREPLY+=("${line%%$'\\t'*}")
    done < <(weave completion --words "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _weave weave
"""
ZSH = """\
#compdef weave
# Tab completion of weave for zsh. Try it: source <(weave completion zsh)
_weave() {
    local line
    local -a found
    while IFS= read -r line; do
        found+=("${${line%%$'\\t'*}//:/\\\\:}${${line#*$'\\t'}:+:${line#*$'\\t'}}")
    done < <(weave completion --words "${(@)words[2,CURRENT]}" 2>/dev/null)
    if (( ${#found} )); then
        _describe weave found
    else
        _files
    fi
}
if [[ "${funcstack[1]}" = _weave ]]; then
    _weave "$@"
else
    compdef _weave weave
fi
"""
FISH = """\
# Tab completion of weave for fish. Try it: weave completion fish | source
function __weave_words
    set -l words (commandline -opc)
    set -e words[1]
    set -l current (commandline -ct)
    weave completion --words $words "$current" 2>/dev/null
end
complete -c weave -f -a '(__weave_words)'
complete -c weave -n '__fish_seen_subcommand_from import lab sim' -F
"""
SCRIPTS = {"bash": BASH, "zsh": ZSH, "fish": FISH}
WITH_SETTINGS = ("launch", "agent")
"""Verbs whose options are those of the agent."""

Word = tuple[str, str]
"""A word that may come next, and what it is, for shells that show that; may be empty."""


def run(words: list[str]) -> str:
    """Return a shell's script, or the words that may stand in place of the last one, one a line. Raises: Misuse."""
    if words[:1] == [ASK]:
        return "".join(f"{word}\t{about}\n" for word, about in candidates(words[1:]))
    if len(words) != 1 or words[0] not in SCRIPTS:
        raise UsageError
    return SCRIPTS[words[0]]


def candidates(words: list[str]) -> list[Word]:
    """Return what may stand in place of the last word, which may be empty, after those before it."""
    *before, current = words or [""]
    found = _verbs() if not before else _after(before[0], before[1:], is_option=current.startswith("-"))
    # Names are whatever somebody has called something: one that is no plain word cannot be completed.
    return [(word, about) for word, about in found if word.startswith(current) and word.isprintable()]


def _verbs() -> Iterator[Word]:
    yield "help", "Show what a command does."
    yield from ((verb, about) for verb, (about, example) in VERBS.items() if example)


def _after(verb: str, before: list[str], *, is_option: bool) -> Iterator[Word]:
    if verb == "help":
        yield from _verbs()
    elif verb == "at" and len(before) > 1:
        # A whole command follows the time.
        yield from _after(before[1], before[2:], is_option=is_option)
    elif verb in VERBS:
        yield from _of(verb, before, is_option=is_option)


def _of(verb: str, before: list[str], *, is_option: bool) -> Iterator[Word]:
    """Yield the options of a verb, or its own verbs and the names that it takes."""
    text = usage_of(verb).partition("\nwhere ")[0].removeprefix("Usage:\n\n")
    if verb == "at":
        # What follows the time may be a whole command, whose own words come later.
        text = re.sub(r"\[.*?\]", "", text)
    # What stands in parentheses is meant for readers.
    text = re.sub(r"\(.*?\)", "", text.replace(f"weave {verb}", " "))
    if is_option:
        options = _settings_options() if verb in WITH_SETTINGS else re.findall(r"(?<![\w<-])--?[a-z][a-z-]*", text)
        yield from ((option, "") for option in dict.fromkeys((*options, "--help")) if option not in before)
        return
    plain = [word.strip("[]") for word in text.split()]
    own = [word for word in plain if re.fullmatch("[a-z]+", word)]
    if own and len(before) == (verb == "at"):
        yield from ((word, "") for word in dict.fromkeys(own))
    elif not own or verb == "service":
        for kind, names in _NAMES.items():
            if f"<{kind}>" in text:
                yield from ((name, kind) for name in names())


def _settings_options() -> Iterable[str]:
    from adapters.shared.options.settings import help_text

    return re.findall(r"^  (?:-\w[^,]*, )?(--[a-z][a-z-]*)", help_text("launch"), re.M)


def _containers() -> Iterator[str]:
    from adapters.command.docker_queries import names
    from adapters.shared.docker.client import DockerError

    if NAMESPACES.is_dir():
        yield from sorted(path.name for path in NAMESPACES.iterdir())
    try:
        yield from dict.fromkeys(filter(None, names().values()))
    except DockerError:
        return


def _peers() -> Iterator[str]:
    from adapters.shared.agent_queries import fetch_peers

    try:
        router = fetch_peers(control_socket(), timeout_s=NAMES_TIMEOUT_S)["Router"]
    except (AgentError, ValueError):
        return
    others = [peer["NickName"] for peer in router["Peers"] if peer["Name"] != router["Name"]]
    yield from dict.fromkeys((*others, *router["Targets"]))


def _services() -> Iterator[str]:
    yield from (str(service["Name"]) for service in _answer("/services?format=json", []))


_NAMES: dict[str, Callable[[], Iterator[str]]] = {
    "container": _containers,
    "peer": _peers,
    "nickname": _peers,
    "service": _services,
}
"""What the placeholders in the table stand for."""


def _answer(path: str, otherwise: object) -> Any:  # JSON of any kind
    try:
        return json.loads(ask(control_socket(), "GET", path, timeout_s=NAMES_TIMEOUT_S))
    except (AgentError, ValueError):
        return otherwise
