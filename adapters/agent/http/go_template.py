"""An interpreter for the subset of Go's text/template that `weave report -f` needs.

Actions: field paths, `$` and `$name`, `range`, `if`, `with`, each with `else`, assignments, pipelines, parentheses,
comments, `{{-` and `-}}`. Functions: json, len, index, print, printf, println, eq, ne, lt, le, gt, ge, and, or, not. A
field that does not exist is an error, as with Go's structs.

Any local user can submit a template, so evaluation is metered: tokens evaluated, items iterated over and text generated
all count against limits. Exceeding a limit is an error.

Source: https://pkg.go.dev/text/template
"""

import json
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

TEMPLATE_SIZE_MAX = 64 * 1024
OUTPUT_SIZE_MAX = 16 * 1024 * 1024
DEPTH_MAX = 64
"""The maximum nesting depth of blocks, and of parentheses."""
CHAIN_MAX = 256
"""The maximum length of `else if` chains, summed over all enclosing blocks."""
GENERATED_SIZE_MAX = 2 * OUTPUT_SIZE_MAX
"""The maximum number of characters generated, printed or not: a string that doubles reaches a gigabyte in 30 steps."""
DIGITS_MAX = 40
"""The maximum length of a numeric literal; an IPv6 address has 39 decimal digits."""
ITEMS_PER_STEP = 16
"""The number of items or characters that a function may compare or count for the cost of one step."""
WIDTH_MAX = 1_000
"""The maximum field width in `printf`."""
STEPS_MAX = 500_000
"""The evaluation budget, in nodes, tokens and list items. Each takes a microsecond or two, and nested ranges over a
large report could otherwise run for hours. Listing all connections of 200 hosts takes half of it.
"""

_TOKEN = re.compile(
    r"""\s*(?:(?P<string>"(?:[^"\\\n]|\\.)*"|`[^`]*`)|(?P<number>-?\d+(?:\.\d+)?)|(?P<assign>:=|=)"""
    r"""|(?P<var>\$\w*)|(?P<path>\.[\w.]*)|(?P<word>\w+)|(?P<mark>[()|,]))"""
)


Text = Callable[[Any], str]
"""Formats a value, and charges the result to the limits."""


class TemplateError(Exception):
    """The template is invalid or does not match the data; the message gives the location."""


@dataclass(slots=True)
class _Node:
    """A syntax tree node: literal text, a pipeline, or a block with its body and its `else` branch."""

    kind: str
    pipe: list[str] = field(default_factory=list)
    body: list[_Node] = field(default_factory=list)
    other: list[_Node] = field(default_factory=list)
    text: str = ""


def render(template: str, data: Any, nil: Collection[str] = ()) -> str:
    """Render a template with the given data. Raises: TemplateError.

    `nil` names optional top-level fields, which evaluate to nil if missing, so that `{{if .DNS}}` can test them.
    """
    if len(template) > TEMPLATE_SIZE_MAX:
        raise TemplateError(f"template is too long: {len(template)} characters (limit {TEMPLATE_SIZE_MAX})")
    nodes = _Parser(template).parse()
    return _Run(data, nil).render(nodes)


class _Parser:
    def __init__(self, template: str) -> None:
        self._items = list(_split(template))
        self._at = 0
        self._depth = 0
        self._chain = 0

    def parse(self) -> list[_Node]:
        nodes, end = self._block()
        if end:
            raise TemplateError(f"unexpected {{{{{end}}}}}")
        return nodes

    def _block(self) -> tuple[list[_Node], str]:
        """Parse up to the `end` or `else` that closes the block; return the nodes and that terminator."""
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise TemplateError(f"blocks nested more than {DEPTH_MAX} deep")
        nodes: list[_Node] = []
        end = ""
        while self._at < len(self._items):
            is_action, text = self._items[self._at]
            self._at += 1
            if not is_action:
                nodes.append(_Node("text", text=text))
                continue
            tokens = _tokens(text)
            if not tokens:
                continue
            if tokens[0] in ("end", "else"):
                end = " ".join(tokens)
                break
            nodes.append(self._node(tokens))
        self._depth -= 1
        return nodes, end

    def _node(self, tokens: list[str]) -> _Node:
        if tokens[0] not in ("range", "if", "with"):
            return _Node("pipe", tokens)
        node = _Node(tokens[0], tokens[1:])
        node.body, end = self._block()
        if end.startswith("else "):
            self._chain += 1
            if self._chain > CHAIN_MAX:
                raise TemplateError(f"more than {CHAIN_MAX} 'else if' branches")
            node.other = [self._node(_tokens(end.removeprefix("else ")))]
            self._chain -= 1
            return node
        if end == "else":
            node.other, end = self._block()
        if end != "end":
            raise TemplateError(f"{{{{{tokens[0]}}}}} has no {{{{end}}}}")
        return node


class _Run:
    def __init__(self, data: Any, nil: Collection[str]) -> None:
        self._scopes: list[dict[str, Any]] = [{"$": data}]
        self._data = data
        self._nil = nil
        self._size = 0
        self._generated = 0
        self._steps = 0
        self._out: list[str] = []
        self._constants: dict[str, Any] = {}

    def render(self, nodes: list[_Node]) -> str:
        self._walk(nodes, self._data)
        return "".join(self._out)

    def _walk(self, nodes: list[_Node], dot: Any) -> None:
        self._scopes.append({})
        for node in nodes:
            self._spend(1)
            if node.kind == "text":
                self._write(node.text)
            elif node.kind == "pipe":
                is_silent, value = self._statement(node.pipe, dot)
                if not is_silent:
                    self._write(self._text(value))
            elif node.kind == "range":
                self._range(node, dot)
            else:
                _, value = self._statement(node.pipe, dot)
                is_true = _truth(value)
                inner = value if node.kind == "with" and is_true else dot
                self._walk(node.body if is_true else node.other, inner)
        self._scopes.pop()

    def _range(self, node: _Node, dot: Any) -> None:
        names: list[str] = []
        pipe = node.pipe
        if ":=" in pipe:
            cut = pipe.index(":=")
            names = [token for token in pipe[:cut] if token != ","]
            pipe = pipe[cut + 1 :]
        _, value = self._statement(pipe, dot)
        if value is not None and not isinstance(value, list | dict):
            raise TemplateError(f"range can't iterate over {self._text(value)[:100]}")
        self._spend(len(value or ()))
        pairs = sorted(value.items()) if isinstance(value, dict) else list(enumerate(value or []))
        if not pairs:
            self._walk(node.other, dot)
        for key, item in pairs:
            values = [item] if len(names) == 1 else [key, item]
            self._scopes.append(dict(zip(names, values, strict=False)))
            self._walk(node.body, item)
            self._scopes.pop()

    def _statement(self, tokens: list[str], dot: Any) -> tuple[bool, Any]:
        """Return whether a pipeline only assigns, and its value."""
        if len(tokens) > 2 and tokens[0].startswith("$") and tokens[1] in (":=", "="):
            value = self._pipeline(tokens[2:], dot)
            scope = self._scopes[-1]
            if tokens[1] == "=":
                scope = next((scope for scope in reversed(self._scopes) if tokens[0] in scope), scope)
            scope[tokens[0]] = value
            return True, value
        return False, self._pipeline(tokens, dot)

    def _pipeline(self, tokens: Sequence[str], dot: Any) -> Any:
        self._spend(len(tokens))
        value: Any = None
        for index, command in enumerate(_commands(tokens)):
            if not command:
                raise TemplateError("missing value for command")
            value = self._command(command, dot, (value,) if index else ())
        return value

    def _command(self, tokens: list[str], dot: Any, piped: tuple[Any, ...]) -> Any:
        head, *rest = tokens
        if head in _FUNCTIONS or head in _WRITERS:
            arguments = [*self._operands(rest, dot), *piped]
            try:
                if head in _WRITERS:
                    return _WRITERS[head](self._text, *arguments)
                self._spend(sum(len(value) // ITEMS_PER_STEP for value in arguments if isinstance(value, _LONG)))
                value = _FUNCTIONS[head](*arguments)
            except (TypeError, ValueError, LookupError) as error:
                raise TemplateError(f"error calling {head}: {error}") from error
            if head == "json":
                self._charge_generated(len(value))
            return value
        values = self._operands(tokens, dot)
        if len(values) != 1 or piped:
            raise TemplateError(f"can't give argument to non-function {head}")
        return values[0]

    def _operands(self, tokens: Sequence[str], dot: Any) -> list[Any]:
        operands = []
        at = 0
        while at < len(tokens):
            if tokens[at] == "(":
                depth, end = 1, at + 1
                while end < len(tokens) and depth:
                    depth += {"(": 1, ")": -1}.get(tokens[end], 0)
                    end += 1
                if depth:
                    raise TemplateError("unclosed left paren")
                value = self._pipeline(tokens[at + 1 : end - 1], dot)
                at = end
            else:
                value = self._operand(tokens[at], dot)
                at += 1
            if at < len(tokens) and tokens[at].startswith(".") and tokens[at - 1][0] in ")$":
                # A path that continues a variable or a parenthesis.
                value = self._field(value, tokens[at])
                at += 1
            operands.append(value)
        return operands

    def _operand(self, token: str, dot: Any) -> Any:
        if token[0] == ".":
            return self._field(dot, token)
        if token[0] == "$":
            for scope in reversed(self._scopes):
                if token in scope:
                    return scope[token]
            raise TemplateError(f"undefined variable {token}")
        if token not in self._constants:
            self._constants[token] = _constant(token)
        return self._constants[token]

    def _field(self, value: Any, path: str) -> Any:
        for name in filter(None, path.split(".")):
            if value is self._data and name in self._nil:
                value = value.get(name)
            elif isinstance(value, dict) and name in value:
                value = value[name]
            else:
                raise TemplateError(f"can't evaluate field {name}")
        return value

    def _text(self, value: Any) -> str:
        """Format a value as Go's fmt does."""
        if isinstance(value, str):
            self._spend(1)
            self._charge_generated(len(value))
            return value
        pieces = []
        for piece in _pieces(value):
            self._spend(1)
            self._charge_generated(len(piece))
            pieces.append(piece)
        return "".join(pieces)

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise TemplateError(f"more than {STEPS_MAX} steps")

    def _charge_generated(self, size: int) -> None:
        self._generated += size
        if self._generated > GENERATED_SIZE_MAX:
            raise TemplateError(f"more than {GENERATED_SIZE_MAX} characters of intermediate values")

    def _write(self, text: str) -> None:
        self._size += len(text)
        if self._size > OUTPUT_SIZE_MAX:
            raise TemplateError(f"more than {OUTPUT_SIZE_MAX} characters of output")
        self._out.append(text)


def _split(template: str) -> Sequence[tuple[bool, str]]:
    """Split a template into literal text and actions, applying the `{{-` and `-}}` trim markers."""
    items: list[tuple[bool, str]] = []
    at = 0
    trim = False
    while (begin := template.find("{{", at)) >= 0:
        end = template.find("}}", begin + 2)
        if end < 0:
            raise TemplateError("unclosed action")
        text, inner = template[at:begin], template[begin + 2 : end]
        text = text.lstrip() if trim else text
        if inner.startswith("- "):
            text, inner = text.rstrip(), inner[2:]
        items.append((False, text))
        trim = inner.endswith(" -")
        inner = (inner[:-2] if trim else inner).strip()
        if not (inner.startswith("/*") and inner.endswith("*/")):
            items.append((True, inner))
        at = end + 2
    rest = template[at:]
    items.append((False, rest.lstrip() if trim else rest))
    return items


def _tokens(text: str) -> list[str]:
    tokens, at, depth = [], 0, 0
    text = text.rstrip()
    while at < len(text):
        match = _TOKEN.match(text, at)
        if match is None:
            raise TemplateError(f"unexpected {text[at:].strip()[:20]!r} in {{{{{text}}}}}")
        tokens.append(match[0].strip())
        depth += {"(": 1, ")": -1}.get(tokens[-1], 0)
        if depth > DEPTH_MAX:
            raise TemplateError(f"parentheses nested more than {DEPTH_MAX} deep")
        at = match.end()
    return tokens


def _commands(tokens: Sequence[str]) -> list[list[str]]:
    """Split a pipeline at each `|` outside parentheses."""
    commands: list[list[str]] = [[]]
    depth = 0
    for token in tokens:
        depth += {"(": 1, ")": -1}.get(token, 0)
        if token == "|" and depth == 0:
            commands.append([])
        else:
            commands[-1].append(token)
    return commands


def _constant(token: str) -> Any:
    """Return the value of a literal."""
    if token[0] == '"':
        return _unquoted(token)
    if token[0] == "`":
        return token[1:-1]
    if token in ("true", "false"):
        return token == "true"
    if token == "nil":
        return None
    if token.isascii() and token.removeprefix("-").replace(".", "", 1).isdigit():
        if len(token) > DIGITS_MAX:
            raise TemplateError(f"bad number syntax: {token[:DIGITS_MAX]}...")
        return float(token) if "." in token else int(token)
    raise TemplateError(f'function "{token}" not defined')


def _unquoted(token: str) -> str:
    try:
        return str(json.loads(token))
    except ValueError as error:
        raise TemplateError(f"malformed string {token}") from error


def _truth(value: Any) -> bool:
    return bool(value)


def _pieces(value: Any) -> Iterator[str]:
    """Format a value as Go's fmt does, yielding it piece by piece."""
    if value is None:
        yield "<nil>"
    elif isinstance(value, bool):
        yield "true" if value else "false"
    elif isinstance(value, list):
        yield "["
        for index, item in enumerate(value):
            yield " " if index else ""
            yield from _pieces(item)
        yield "]"
    elif isinstance(value, dict):
        yield "map["
        for index, key in enumerate(sorted(value)):
            yield f"{' ' if index else ''}{key}:"
            yield from _pieces(value[key])
        yield "]"
    else:
        yield str(value)


def _printf(text: Text, pattern: str, *values: Any) -> str:
    rest = list(values)

    def charged_verb(match: re.Match[str]) -> str:
        # This is charged too: the template may have generated the format string, and each verb may be padded.
        return text(format_verb(match))

    def format_verb(match: re.Match[str]) -> str:
        if match[2] == "%":
            return "%"
        if not rest:
            return f"%!{match[2]}(MISSING)"
        value = rest.pop(0)
        flags = match[1]
        if any(int(number) > WIDTH_MAX for number in re.findall("[0-9]{1,9}", flags)):
            raise ValueError(f"%{flags}{match[2]} is wider than {WIDTH_MAX} characters")
        if match[2] == "q":
            return json.dumps(text(value))
        if match[2] in "dxf":
            return str(f"%{flags}{match[2]}" % value)
        return str(f"%{flags}s" % text(value))

    return re.sub(r"%([-+0-9.]*)([vsdqtxf%])", charged_verb, pattern)


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        value = value[key]
    return value


def _or(*values: Any) -> Any:
    return next((value for value in values if _truth(value)), values[-1])


def _and(*values: Any) -> Any:
    return next((value for value in values if not _truth(value)), values[-1])


_LONG = (str, list, dict)
"""The types whose comparison cost grows with their length."""
_WRITERS: dict[str, Callable[..., str]] = {
    "print": lambda text, *values: "".join(text(value) for value in values),
    "println": lambda text, *values: " ".join(text(value) for value in values) + "\n",
    "printf": _printf,
}
"""The functions that format values. Each takes the metered formatter as its first argument."""
_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "json": lambda value: json.dumps(value, separators=(",", ":")),
    "len": len,
    "index": _index,
    "eq": lambda first, *others: any(first == other for other in others),
    "ne": lambda first, second: first != second,
    "lt": lambda first, second: first < second,
    "le": lambda first, second: first <= second,
    "gt": lambda first, second: first > second,
    "ge": lambda first, second: first >= second,
    "and": _and,
    "or": _or,
    "not": lambda value: not _truth(value),
}
