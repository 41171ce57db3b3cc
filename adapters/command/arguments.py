"""Parses a command's arguments by the options that `table.py` declares for it.

Options may stand anywhere, and a value follows its option or an equals sign. Every error names the command and the
mistake. An adapter from that table to argparse would be nearly as long, and argparse refuses a value such as `-v`.
"""

from collections.abc import Collection, Sequence

from adapters.command.common import UsageError
from adapters.command.table import COMMANDS, Trait
lazy from adapters.shared.options.go_flags import closest


class Arguments:
    """The options and operands of one command line."""

    def __init__(self, command: str, words: Sequence[str]) -> None:
        """Parse the words that follow a command, such as `attach` or `service export`. Raises: UsageError."""
        self.command = command
        self.operands: list[str] = []
        """The arguments that are neither options nor their values."""
        self.options: dict[str, list[str]] = {}
        """The values of each option that was passed, by its last name in the table. A flag has none."""
        known, remaining = _options_of(command), iter(words)
        may_be_empty = COMMANDS[command.split()[0]].may_be_empty
        for word in remaining:
            if not word.startswith("-") or word == "-":
                self.operands.append(word)
                continue
            spelling, equals, inline = word.partition("=")
            if spelling not in known:
                raise self.error(_unknown_option(command, spelling, known))
            name, placeholder = known[spelling]
            values = self.options.setdefault(name, [])
            if placeholder:
                value = inline if equals else next(remaining, None)
                if value is None:
                    raise self.error(f"{spelling} requires a value: {spelling} {placeholder}")
                if not value and name not in may_be_empty:
                    raise self.error(f"the value of {spelling} is empty")
                values.append(value)
            elif equals:
                raise self.error(f"{spelling} takes no value")

    def has(self, option: str) -> bool:
        """Return whether an option was passed."""
        return option in self.options

    def values(self, option: str) -> list[str]:
        """Return the values of an option that may be repeated."""
        return self.options.get(option, [])

    def value(self, option: str) -> str | None:
        """Return the value of an option; None if it was not passed. Raises: UsageError if it was repeated."""
        if len(self.values(option)) > 1:
            raise self.error(f"{option} can be used only once")
        return next(iter(self.values(option)), None)

    def expect(self, *required: str, optional: int | None = 0) -> list[str]:
        """Return the operands: one for each placeholder in `required`, and `optional` more, None for any number.

        Raises: UsageError.
        """
        if missing := required[len(self.operands) :]:
            raise self.error(f"{' and '.join(missing)} {'is' if len(missing) == 1 else 'are'} missing")
        if optional is not None and (extra := self.operands[len(required) + optional :]):
            is_secret = Trait.PASSWORD in COMMANDS[self.command.split()[0]].traits
            raise self.error("too many arguments" if is_secret else f"unexpected argument '{extra[0]}'")
        return self.operands

    def refuse_empty(self) -> None:
        """Raise UsageError if an operand is empty, as after an unset shell variable."""
        if "" in self.operands:
            raise self.error("an argument is empty")

    def refuse_with(self, option: str, *others: str) -> None:
        """Raise UsageError if an option was passed together with one of the others."""
        for other in others:
            if self.has(option) and self.has(other):
                raise self.error(f"{option} cannot be combined with {other}")

    def error(self, problem: str) -> UsageError:
        """Return the error for a mistake in this command line."""
        return UsageError(f"weave {self.command}: {problem}")


def subcommand(command: str, words: Sequence[str], known: Collection[str]) -> str:
    """Return the first word, which must be one of the known subcommands. Raises: UsageError."""
    if not words:
        raise UsageError(f"weave {command}: the subcommand is missing; use {' | '.join(known)}")
    if words[0] not in known:
        raise UsageError(f"weave {command}: unknown subcommand '{words[0]}'{suggestion(words[0], known)}")
    return words[0]


def suggestion(word: str, known: Collection[str]) -> str:
    """Return a suffix for an error message that names the most similar known word; empty if none is similar."""
    nearest = closest(word, known)
    return f" (did you mean {nearest}?)" if nearest else ""


def _options_of(command: str) -> dict[str, tuple[str, str]]:
    """Return the name and the value's placeholder for each spelling. A subcommand has the options in its usage line."""
    verb, _, action = command.partition(" ")
    forms = [form for form in COMMANDS[verb].usage if action and form.split()[0] == action]
    in_usage = [word.strip("[]") for form in forms for word in form.split()]
    options: dict[str, tuple[str, str]] = {}
    for declaration in COMMANDS[verb].options:
        words = declaration.replace(",", "").split()
        spellings = [word for word in words if word.startswith("-")]
        if spellings and (not forms or spellings[0] in in_usage):
            # A list such as `--dead <host> ...` is a flag that is followed by operands.
            placeholder = "" if words[-1] == "..." else " ".join(words[len(spellings) :])
            options |= dict.fromkeys(spellings, (spellings[-1], placeholder))
    return options


def _unknown_option(command: str, spelling: str, known: Collection[str]) -> str:
    if spelling in _options_of(command.split()[0]):
        return f"{spelling} is an option of another subcommand"
    if not known:
        return f"unknown option {spelling}; this command has no options"
    return f"unknown option {spelling}{suggestion(spelling, [*known, '--help'])}"
