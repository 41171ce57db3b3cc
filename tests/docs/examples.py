"""Parses the runnable code blocks of a Markdown page in the documentation.

    ```sh                        commands for the default location: a fresh host1, or the checkout for a tutorial
    ```sh host1 host2            commands for each of these hosts
    ```text                      the expected output of the preceding commands on the last host
    ```toml NAME host1           a file with that name, written on these hosts

`tests/sim/test_tutorial.py` runs the Python blocks. On a page with several hosts, a block's first line repeats them, as
in `# on host1 and host2`. The rendered page shows neither the words after the language, nor these comments above
a block:

    <!-- not run: REASON -->     skips the block
    <!-- first: COMMANDS -->     setup commands that run before the block; `first on host2:` selects the host
    <!-- terminal -->            runs the commands on a terminal, in a subshell
    <!-- fails -->               the block's last command must fail
    <!-- once -->                the commands change something, so no test repeats them until their output matches
    <!-- excerpt -->             above expected output: its lines are printed in this order, among others
    <!-- varies: REGEX -->       above expected output: what the expression matches may differ, in addition to `VARYING`
"""

import re
from dataclasses import dataclass, replace

FENCE = re.compile(r"^( *)```(.*?)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
MARKS = "not run|first|terminal|fails|once|excerpt|varies"
COMMENT = re.compile(rf"<!-- ({MARKS})(?: on ([\w ]+))?(?:: (.*?))?\s*-->\s*\Z", re.DOTALL)
HEADING = re.compile(r"^## (.+)$", re.MULTILINE)
INDENTED = re.compile(r"(?:\A|\n)\n {4,}\S")
# Output that differs between machines and between runs.
VARYING = (
    (re.compile(r"\b[0-9a-f]{2}(:[0-9a-f]{2}){5}\b"), "MAC"),
    (re.compile(r"\b[0-9a-f]{12}\b"), "ID"),
    (re.compile(r"\b\d{4}[-/]\d\d[-/]\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?"), "TIME"),
    (re.compile(r"\b\d+(\.\d+)?( ?)ms\b"), "N ms"),
)


@dataclass(frozen=True, slots=True)
class Example:
    """One block that is run, or a file that is written."""

    line: int
    """The line of the page on which the block starts, counting from 1."""
    locations: tuple[str, ...]
    """Where to run it: host names, or the checkout."""
    text: str
    """The commands; for a file, the commands that write it."""
    setup: tuple[tuple[str, str], ...] = ()
    """Setup commands to run beforehand, as pairs of location and commands."""
    expected_output: str | None = None
    """The expected output at the last location; None if the page shows none."""
    varying: tuple[str, ...] = ()
    """Regular expressions for the parts of the output that differ between runs."""
    on_terminal: bool = False
    fails: bool = False
    runs_once: bool = False
    is_excerpt: bool = False
    section: str = ""
    """The second-level heading above the block; empty in the page's introduction."""

    def matches(self, output: str) -> bool:
        """Return whether the output is what the page shows, if it shows any."""
        if self.expected_output is None:
            return True
        compare = output_contains if self.is_excerpt else output_matches
        return compare(output, self.expected_output, self.varying)


def examples(page: str, default_location: str) -> list[Example]:
    """Return the runnable blocks of a page, in order. `default_location` is the location for blocks that name none.

    Raises: ValueError for a block that is neither run nor marked.
    """
    blocks: list[Example] = []
    end = 0
    is_python = False
    section = ""
    for block in FENCE.finditer(page):
        line = page.count("\n", 0, block.start()) + 1
        language, *args = block[2].split() or [""]
        text = re.sub(f"^{block[1]}", "", block[3], flags=re.MULTILINE)
        between, end = page[end : block.start()], block.end()
        section = [section, *HEADING.findall(between)][-1]
        comments = _comments(between)
        kinds = [kind for kind, _, _ in comments]
        if "not run" in kinds:
            continue
        setup = tuple((where or default_location, commands) for kind, where, commands in comments if kind == "first")
        if language == "sh":
            example = Example(line, tuple(args) or (default_location,), text, setup=setup, section=section)
            blocks.append(
                replace(example, on_terminal="terminal" in kinds, fails="fails" in kinds, runs_once="once" in kinds)
            )
        elif language == "text" and is_python:
            continue
        elif language == "text":
            if not blocks or blocks[-1].expected_output is not None:
                raise ValueError(f"line {line}: there is no command that prints this")
            blocks[-1] = replace(
                blocks[-1], expected_output=text, varying=varying_of(between), is_excerpt="excerpt" in kinds
            )
        elif args:
            script = f"cat > {args[0]} <<'END'\n{text}END\n"
            blocks.append(Example(line, tuple(args[1:]) or (default_location,), script, setup=setup, section=section))
        elif language != "python":
            raise ValueError(f"line {line}: a block needs a language: sh, text, or that of a file with its name")
        is_python = language == "python"
    if INDENTED.search(FENCE.sub("", page)):
        raise ValueError("blocks are fenced, not indented, so that they can be marked")
    return blocks


def output_matches(actual: str, expected: str, varying: tuple[str, ...] = ()) -> bool:
    """Return whether the output is what the page shows, apart from times, IDs and the matches of `varying`."""
    return _normalize(actual, varying) == _normalize(expected, varying)


def output_contains(actual: str, expected: str, varying: tuple[str, ...] = ()) -> bool:
    """Return whether the output has all lines that the page shows, in their order."""
    remaining = iter(_normalize(actual, varying).splitlines())
    return all(line in remaining for line in _normalize(expected, varying).splitlines())


def varying_of(before: str) -> tuple[str, ...]:
    """Return the expressions of the `varies` comments at the end of the text before a block."""
    return tuple(text for kind, _, text in _comments(before) if kind == "varies")


def _comments(between: str) -> list[tuple[str, str, str]]:
    """Return the comments directly above a block, the topmost first: kind, location and text."""
    comments: list[tuple[str, str, str]] = []
    while comment := COMMENT.search(between):
        # The shortest match may begin too early, at another comment.
        start = between.rindex("<!-- ", 0, comment.end())
        comment = COMMENT.search(between, start)
        assert comment is not None
        comments.insert(0, (comment[1], comment[2] or "", comment[3] or ""))
        between = between[:start]
    return comments


def _normalize(text: str, varying: tuple[str, ...]) -> str:
    text = "\n".join(" ".join(line.split()) for line in text.splitlines() if line.strip())
    for expression in varying:
        text = re.sub(expression, "", text, flags=re.MULTILINE)
    for pattern, placeholder in VARYING:
        text = pattern.sub(placeholder, text)
    return text.strip()
