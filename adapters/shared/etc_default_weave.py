"""Reads `/etc/default/weave` as systemd does, and finds the mistakes in it that would leave a host unencrypted.

systemd passes the file's variables to the agent as its environment, and silently skips some lines that a shell would
accept, such as `export WEAVE_PASSWORD=…`. The agent takes its settings from that environment, never from this module.
The `weave` commands use this module to predict which settings the agent will get.

Source: `EnvironmentFile=` in systemd.exec(5).
"""

import re
import shlex
import stat
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from adapters.shared.join_token import FORM, resembles_token
from adapters.shared.options.go_flags import LaunchArguments
from adapters.shared.password_mistakes import password_warning
lazy from adapters.shared.options.settings import value_options

FILE = Path("/etc/default/weave")
ARGUMENTS, JOIN = "WEAVE_ARGS", "WEAVE_JOIN"
PASSWORD_VARIABLES, PASSWORD_OPTIONS = ("WEAVE_PASSWORD", "WEAVE_OLD_PASSWORD"), ("--password", "--old-password")
SECRETS = (*PASSWORD_VARIABLES, JOIN)

_QUOTED = r"""'[^']*'?|"(?:[^"\\]|\\[\s\S])*"?"""
_ASSIGNMENT = re.compile(
    rf"""(?:^|(?<=\r))[ \t]*(?P<name>[^#;=\s][^=\r\n]*?)[ \t]*=
    (?P<quoted>(?:[ \t]*(?:{_QUOTED}))*)[ \t]*(?P<plain>(?:[^\\\r\n]|\\[\s\S])*)""",
    re.MULTILINE | re.VERBOSE | re.ASCII,
)
_PASSWORD_LINE = re.compile(
    rf"""\b(?P<name>{"|".join(SECRETS)})(?:\s*[=:]\s*|\s+)(?!=|""\s*$|''\s*$)\S
    |\b{ARGUMENTS}\b.*(?:-(?:password|join)\b|weave[12]-\S+@)""",
    re.IGNORECASE | re.VERBOSE,
)
"""A line that was meant to set a password."""
_COMMENT = re.compile(r"(?:^\ufeff?\s*[#;]|\s#).*")
_COMMENT_AFTER_QUOTE = re.compile(rf"""^\s*{ARGUMENTS}\s*=\s*(["']).*?(\S*)\1\s+#""", re.MULTILINE)
_ONLY_A_COMMENT = re.compile(r"""[^=]*=(?:""|'')?\s+#\s""")


@dataclass(frozen=True, slots=True)
class Defaults:
    """The contents of the file."""

    text: str = field(default="", repr=False)
    is_readable_by_others: bool = False
    """Users outside root's group may read the file."""

    @property
    def variables(self) -> dict[str, str]:
        """The variables that systemd sets."""
        return {name: value for _, name, value in self._assignments()}

    @property
    def arguments(self) -> list[str]:
        """The arguments that `$WEAVE_ARGS` expands to."""
        value = self.variables.get(ARGUMENTS, "")
        try:
            return shlex.split(value)
        except ValueError:
            return value.split()

    @property
    def has_password(self) -> bool:
        """Whether the agent gets a password from the file."""
        variables = self.variables
        return any(variables.get(name) for name in SECRETS) or any(map(_sets_password, self.arguments))

    def problems(self) -> list[str]:
        """Return a message for each mistake that loses or adds a password. None of them quotes a value."""
        assigned = {line: name for line, name, _ in self._assignments()}
        problems = []
        for number, line in enumerate(self.text.replace("\0", "").split("\n"), 1):
            match = _PASSWORD_LINE.search(_COMMENT.sub("", line))
            if match and assigned.get(number) != (name := (match["name"] or ARGUMENTS).upper()):
                problems.append(f"{FILE}, line {number}: systemd ignores this {name} {self._why_skipped(line, name)}")
        if not self.variables.get(JOIN, "unset").strip():
            problems.append(f"{FILE}: {JOIN} is empty; set it to the token, or remove the line")
        args = self.arguments
        pairs = zip(("", *args), args, strict=False)
        if any(_is_damaged_token(arg) for before, arg in pairs if "-password" not in f"{before} {arg}"):
            problems.append(f"{FILE}: the token in {ARGUMENTS} is incomplete or has other characters around it")
        return [*problems, *self._passwords_in_comments()]

    def warnings(self) -> list[str]:
        """Return a message for each likely mistake with which the agent still starts. None of them quotes a value."""
        variables, arguments = self.variables, LaunchArguments.parse(self.arguments, PASSWORD_OPTIONS)
        passwords = {name: variables.get(name) for name in PASSWORD_VARIABLES}
        passwords |= {option: arguments.value(option) for option in PASSWORD_OPTIONS}
        warnings = [password_warning(f"{FILE}: the password in {name}", text or "") for name, text in passwords.items()]
        return [warning for warning in (self.permission_warning(), *warnings) if warning]

    def permission_warning(self) -> str:
        """Return a warning if other users can read a password in the file; otherwise an empty string."""
        if not self.is_readable_by_others or not (self.has_password or self.problems()):
            return ""
        return f"{FILE} contains a password or token, and other users can read it; run 'chmod 600 {FILE}'"

    def without_comment(self, args: Sequence[str], value_options: Collection[str]) -> list[str]:
        """Return the words of `$WEAVE_ARGS` without a trailing comment, which systemd treats as part of the value."""
        quoted = _COMMENT_AFTER_QUOTE.search(self.text)
        for index, arg in enumerate(args):
            # systemd joins a comment to the last word before a closing quote.
            if quoted and quoted[2] and arg.startswith(f"{quoted[2]}#"):
                return [*args[:index], quoted[2]]
            if arg.startswith("#") and not (index and f"--{args[index - 1].lstrip('-')}" in value_options):
                return list(args[:index])
        return list(args)

    def _passwords_in_comments(self) -> Iterator[str]:
        """Yield a message for each comment that admits hosts. Ignoring it would lock out those that rely on it."""
        text, args = f"{FILE}: systemd does not remove the comment in", self.arguments
        comment = args[len(self.without_comment(args, value_options())) :]
        if any(_sets_password(re.sub("^--?old-", "--", arg)) for arg in comment):
            yield f"{text} {ARGUMENTS}, so the password or token in it applies; delete the comment, or only its '#'"
        lines, variables = self.text.split("\n"), self.variables
        last_lines = {name: lines[number - 1] for number, name, _ in self._assignments()}
        for name in PASSWORD_VARIABLES:
            if variables.get(name) and _ONLY_A_COMMENT.match(last_lines[name]):
                yield f"{text} {name}, so it is the password; delete it, or put it in quotation marks to keep it"

    def _assignments(self) -> Iterator[tuple[int, str, str]]:
        """Yield the line number, name and value of each assignment that systemd accepts."""
        if not self._is_text():
            return
        for match in _ASSIGNMENT.finditer(self.text):
            if re.fullmatch(r"[A-Za-z_]\w*", match["name"], re.ASCII):
                quoted = "".join(map(_unquoted, re.findall(_QUOTED, match["quoted"])))
                plain = re.sub(r"\\(?:[\r\n]|(.))", r"\1", re.sub(r"(?<!\\)[ \t]+\Z", "", match["plain"]))
                yield self.text.count("\n", 0, match.start("name")) + 1, match["name"], quoted + plain

    def _is_text(self) -> bool:
        """Return False if systemd rejects the whole file: for a NUL byte, or invalid UTF-8 outside comments."""
        is_invalid = any(re.search("[\udc80-\udcff]", match[0]) for match in _ASSIGNMENT.finditer(self.text))
        return "\0" not in self.text and not is_invalid

    def _why_skipped(self, line: str, name: str) -> str:
        if not self._is_text():
            return "because the file is not valid UTF-8; save it as UTF-8"
        if line.startswith("\ufeff"):
            return "because of a byte order mark; save the file as UTF-8 without one"
        if line.split()[0] == "export":
            return "because of the word 'export'; remove that word"
        if line.lstrip().startswith(f"{name}="):
            return "because an earlier line has an unclosed quote or ends with a backslash"
        return f"because the line does not have the form {name}=VALUE"


def read() -> Defaults:
    """Return the contents of the file. Like systemd, treat a file that cannot be read as empty."""
    try:
        text, status = FILE.read_bytes().decode("utf-8", "surrogateescape"), FILE.stat()
    except OSError:
        return Defaults()
    return Defaults(text, bool(status.st_mode & stat.S_IROTH or (status.st_mode & stat.S_IRGRP and status.st_gid)))


def _unquoted(text: str) -> str:
    inside = text[1:].removesuffix(text[0])
    return inside if text[0] == "'" else re.sub(r'\\(?:\n|(["\\`$]))', r"\1", inside)


def _sets_password(arg: str) -> bool:
    return bool(re.match("--?(password|join)(-file)?(=|$)", arg) or FORM.fullmatch(arg))


def _is_damaged_token(arg: str) -> bool:
    return resembles_token(arg) and not FORM.fullmatch(re.sub("^--?join=", "", arg))
